// Package updates holds what keel upgrade knows about the parameter upgrade of the package handler: where a document has
// it, which packages its comparison lists, and which of them have failed before.
package updates

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

// Default is the NodeConfig for a host that has none of its own.
const Default = `{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: nightly-updates},
  spec: {type: package, params: {upgrade: now, security: "true"}}}`

// An Update is a new version of an installed package.
type Update struct {
	Name    string `json:"name"` // without the architecture
	Version string `json:"version"`
}

// String returns the form that the parameter exclude takes.
func (u Update) String() string { return u.Name + "=" + u.Version }

// Names returns the names of the packages.
func Names(updates []Update) (names []string) {
	for _, u := range updates {
		names = append(names, u.Name)
	}

	return names
}

// An Edit replaces parameters of an upgrade.
type Edit struct {
	// Text must be new for each run, because a host makes only one upgrade for each text.
	Text string
	// All takes back the parameter security.
	All bool
	// Names, unless it is nil, limits the upgrade to these packages.
	Names []string
	// Exclude is added to the parameter of that name.
	Exclude []Update
}

// Apply edits the one upgrade that the documents must have.
func (e Edit) Apply(documents []*apidoc.Value) error {
	var found []*apidoc.Value

	for _, d := range documents {
		resources := []*apidoc.Value{d.Get("spec")}
		if list := d.Get("spec").Get("resources"); list != nil {
			resources = list.Items
		}

		for _, r := range resources {
			if params := r.Get("params"); params.Get("upgrade") != nil {
				found = append(found, params)
			}
		}
	}

	if len(found) != 1 {
		return fmt.Errorf("exactly one resource must have the parameter upgrade, but %d have it", len(found))
	}

	set(found[0], "upgrade", e.Text)

	if e.All {
		set(found[0], "security", "false")
	}

	if e.Exclude != nil {
		var words []string
		if own := found[0].Get("exclude"); own != nil {
			words = strings.Fields(own.Text)

			for _, item := range own.Items {
				words = append(words, item.Text)
			}
		}

		for _, u := range e.Exclude {
			words = append(words, u.String())
		}

		set(found[0], "exclude", strings.Join(words, " "))
	}

	if e.Names != nil {
		remove(found[0], "name")
		set(found[0], "names", strings.Join(e.Names, " "))
	}

	return nil
}

func remove(mapping *apidoc.Value, key string) {
	mapping.Entries = slices.DeleteFunc(mapping.Entries, func(e apidoc.Entry) bool { return e.Key.Text == key })
}

func set(mapping *apidoc.Value, key, text string) {
	scalar := func(text string) *apidoc.Value {
		return &apidoc.Value{Kind: apidoc.Scalar, Tag: "!!str", Text: text, Line: mapping.Line}
	}

	remove(mapping, key)
	mapping.Entries = append(mapping.Entries, apidoc.Entry{Key: scalar(key), Value: scalar(text)})
}

// Pending returns the updates that an upgrade would install, given its comparison with the host. It groups them by their
// source package, because such packages usually need each other.
func Pending(ctx context.Context, run command.Runner, findings drift.Report) (groups [][]Update, _ error) {
	versions := map[string]string{}

	for _, f := range findings {
		isPackage := len(f.Path) >= 2 && f.Path[len(f.Path)-2] == "packages"

		if version, isSet := f.Declared.(string); isPackage && isSet && f.Verdict == drift.Drift && f.Observed != nil {
			name, _, _ := strings.Cut(f.Path[len(f.Path)-1], ":")
			versions[name] = version
		}
	}

	if len(versions) == 0 {
		return nil, nil
	}

	argv := []string{"dpkg-query", "-W", "-f", `${source:Package} ${Package}\n`, "--"}
	out, err := run.Run(ctx, command.Cmd{Argv: slices.AppendSeq(argv, maps.Keys(versions)), Query: true})

	bySource := map[string][]Update{}

	for _, line := range slices.Compact(slices.Sorted(strings.Lines(string(out)))) { // there is one for each architecture
		source, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		bySource[source] = append(bySource[source], Update{Name: name, Version: versions[name]})
	}

	for _, source := range slices.Sorted(maps.Keys(bySource)) {
		groups = append(groups, bySource[source])
	}

	return groups, err
}
