package kubernetes

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pelletier/go-toml/v2"
	"sigs.k8s.io/yaml"

	"github.com/tlspu/keel/test/support/kubetest"
)

// The configurations that the campaign mutates.
const (
	kubeletTarget    = "kubelet"
	containerdTarget = "containerd"
	kataTarget       = "kata"
)

// table is a decoded configuration file, or a part of one.
type table = map[string]any

// A mutation changes one field of a configuration.
type mutation struct {
	target string
	path   []string
	value  any // nil removes the field
}

func (m mutation) String() string {
	value, _ := json.Marshal(m.value) // it was decoded from such a format
	path := strings.Replace(strings.Join(m.path, "."), "plugins."+criTable, "cri", 1)

	return fmt.Sprintf("%s:%s=%s", m.target, path, value)
}

// apply returns the text of a file with the mutation.
func (m mutation) apply(t *testing.T, text string) string {
	t.Helper()

	config := decodeConfig(t, m.target, text)
	parent := config

	for _, key := range m.path[:len(m.path)-1] {
		if _, ok := parent[key].(table); !ok {
			parent[key] = table{}
		}

		parent = parent[key].(table)
	}

	if last := m.path[len(m.path)-1]; m.value == nil {
		delete(parent, last)
	} else {
		parent[last] = m.value
	}

	if m.target != kubeletTarget {
		return encodeTOML(nil, config)
	}

	encoded, err := yaml.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}

	return string(encoded)
}

func decodeConfig(t *testing.T, target, text string) (config table) {
	t.Helper()

	var err error
	if target == kubeletTarget {
		err = yaml.Unmarshal([]byte(text), &config)
	} else {
		err = toml.Unmarshal([]byte(text), &config)
	}

	if err != nil {
		t.Fatal(err)
	}

	return config
}

// encodeTOML writes headers only for tables with values, so that the stand-in for k0s can append the
// result to another file.
func encodeTOML(path []string, config table) string {
	var values, tables strings.Builder

	for _, key := range slices.Sorted(maps.Keys(config)) {
		if inner, ok := config[key].(table); ok {
			tables.WriteString(encodeTOML(append(slices.Clone(path), fmt.Sprintf("%q", key)), inner))
			continue
		}

		value, _ := json.Marshal(config[key]) // scalars and lists look the same in TOML
		fmt.Fprintf(&values, "%s = %s\n", key, value)
	}

	if len(path) == 0 || values.Len() == 0 {
		return values.String() + tables.String()
	}

	return "[" + strings.Join(path, ".") + "]\n" + values.String() + tables.String()
}

// eachField calls visit for each value that is not a table.
func eachField(path []string, config table, visit func(path []string, value any)) {
	for _, key := range slices.Sorted(maps.Keys(config)) {
		field := append(slices.Clone(path), key)

		if inner, ok := config[key].(table); ok {
			eachField(field, inner, visit)
		} else {
			visit(field, config[key])
		}
	}
}

// wrongValues returns values of the right type that are extreme, or name nothing.
func wrongValues(value any) []any {
	switch v := value.(type) {
	case bool:
		return []any{!v}
	case int64, float64:
		return []any{1, 1<<31 - 1}
	case []any:
		return []any{[]any{"nonexistent"}}
	case string:
		if _, err := time.ParseDuration(v); err == nil {
			return []any{"1000h"}
		}
		if strings.HasSuffix(v, "%") {
			return []any{"99.9%"}
		}

		return []any{"/nonexistent/path"}
	}

	return nil
}

// mutationsOf derives mutations from the effective configuration of a program, and from its file.
func mutationsOf(target string, effective, file table, random *rand.Rand) (all []mutation) {
	eachField(nil, effective, func(path []string, value any) {
		for _, wrong := range wrongValues(value) {
			all = append(all, mutation{target: target, path: path, value: wrong})
		}

		// All wrong types end alike, so a few are enough.
		if _, isList := value.([]any); !isList && random.IntN(8) == 0 {
			all = append(all, mutation{target: target, path: path, value: []any{true}})
		}
	})

	eachField(nil, file, func(path []string, _ any) {
		all = append(all, mutation{target: target, path: path})
	})

	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })

	return all
}

// generateMutations asks the programs on a node for all their fields. It returns the mutations by target.
func (f *fixture) generateMutations(t *testing.T, n *kubetest.Node, seed uint64) map[string][]mutation {
	t.Helper()

	configz := f.run(t, "kubectl get --raw /api/v1/nodes/"+n.Name+"/proxy/configz")
	kubelet := decodeConfig(t, kubeletTarget, configz)["kubeletconfig"].(table)
	dump := decodeConfig(t, containerdTarget, n.Exec(t, "containerd", "config", "dump"))

	// The plugins of containerd that a node does not use would outnumber the rest.
	cri := dump["plugins"].(table)[criTable].(table)
	dump["plugins"] = table{criTable: cri}

	// A drop-in for kata adds a runtime, and may change which one is the default.
	runtimes := maps.Clone(cri["containerd"].(table))
	runtimes["runtimes"] = table{"kata": runtimes["runtimes"].(table)["runc"]}
	delete(runtimes, "default_runtime")
	dropIn := table{"plugins": table{criTable: table{"containerd": runtimes}}}

	random := rand.New(rand.NewPCG(seed, 0))
	onNode := func(target, path string) table { return decodeConfig(t, target, hostFile(t, n, path)) }

	return map[string][]mutation{
		kubeletTarget:    mutationsOf(kubeletTarget, kubelet, onNode(kubeletTarget, kubeletConfig), random),
		containerdTarget: mutationsOf(containerdTarget, dump, onNode(containerdTarget, containerdConfig), random),
		kataTarget:       mutationsOf(kataTarget, dropIn, decodeConfig(t, kataTarget, kataDropIn), random),
	}
}
