package hosts

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/pelletier/go-toml/v2"
	"sigs.k8s.io/yaml"

	"github.com/tlspu/keel/test/support/parts"
)

// sharedFiles are those of which Keel and other people each edit some parts, with their first texts.
var sharedFiles = map[string]string{
	"/etc/app.yaml":   "port: 80\n",
	"/etc/app.toml":   "port = 80\n",
	"/etc/app.json":   "{\n  \"port\": 80\n}\n",
	"/etc/app.args":   "ARGS=\"quiet level=0\"\n",
	"/etc/app.blocks": "first {\n}\n",
}

func (h *host) writeSharedFiles() {
	for file, text := range sharedFiles {
		h.write(file, text)
	}
}

// partOf returns the type and the parameters of a resource for a part of a shared file.
func partOf(file string, value int) string {
	switch file {
	case "/etc/app.args":
		return fmt.Sprintf("line, params: {path: %s, match: ^ARGS=, word: level=%d}", file, value)
	case "/etc/app.blocks":
		return fmt.Sprintf(`block, params: {path: %s, content: "keel%d {\n}\n"}`, file, value)
	default:
		return fmt.Sprintf(`keys, params: {path: %s, set: "port = %d\ngates.keel%d = true"}`, file, value, value%2)
	}
}

// addPart adds a name right beside Keel's part: in the same table or line, or with the same closing line.
func (h *host) addPart(file, name string) {
	text := h.read(file)

	below := func(heading, line string) string {
		if !strings.Contains(text, heading) {
			text += heading
		}

		return strings.Replace(text, heading, heading+line, 1)
	}

	switch file {
	case "/etc/app.yaml":
		text = below("gates:\n", "  "+name+": true\n")
	case "/etc/app.toml":
		text = below("[gates]\n", name+" = true\n")
	case "/etc/app.json":
		s := h.settings(file)
		s.Gates[name] = true

		encoded, _ := json.MarshalIndent(s, "", "  ") // it has plain fields
		text = string(encoded) + "\n"
	case "/etc/app.args":
		text = strings.Replace(text, "\"\n", " "+name+"\"\n", 1)
	default:
		text += name + " {\n}\n"
	}

	h.write(file, text)
}

type settings struct {
	Port  int             `json:"port"`
	Gates map[string]bool `json:"gates"`
}

// settings reads a shared file as its program would, without Keel's code. Words and blocks count as gates.
func (h *host) settings(file string) settings {
	s := settings{Gates: map[string]bool{}}
	text := h.read(file)

	var err error

	switch file {
	case "/etc/app.yaml":
		err = yaml.UnmarshalStrict([]byte(text), &s)
	case "/etc/app.toml":
		err = toml.NewDecoder(strings.NewReader(text)).DisallowUnknownFields().Decode(&s)
	case "/etc/app.json":
		err = json.Unmarshal([]byte(text), &s)
	default:
		if strings.Count(text, "{") != strings.Count(text, "}") || strings.Count(text, "level=") > 1 {
			err = os.ErrInvalid
		}

		for word := range strings.FieldsSeq(strings.ReplaceAll(text, `"`, " ")) {
			s.Gates[word] = true
		}
	}

	if err != nil {
		h.t.Fatalf("%s is broken: %v\n%s", file, err, text)
	}

	return s
}

func TestUndo_leavesWhatPruningLeaves(t *testing.T) {
	parts.Need(t, "root", "services-root")

	resources := []string{
		"{type: file, params: {path: /etc/app/app.conf, content: new}}",
		"{type: file, params: {path: /etc/motd, content: replaced, mode: '0600'}}",
		"{type: line, params: {path: /etc/hosts, line: 192.0.2.9 db}}",
		"{type: package, params: {name: vault}}",
		"{type: group, params: {name: web}}",
		"{type: user, params: {name: dana, groups: adm}}",
	}
	for file := range sharedFiles {
		resources = append(resources, "{type: "+partOf(file, 1)+"}")
	}

	for _, othersEdit := range []bool{false, true} {
		states := map[string]string{}

		for _, way := range []string{"undo", "node prune x"} {
			h := newScratchHost(t)
			h.writeSharedFiles()
			h.offerPackages()
			h.must("echo older >/etc/motd.dpkg-dist")

			h.expect("apply -f "+h.declare("x", "{prune: true, resources: ["+strings.Join(resources, ", ")+"]}"), 0)

			if othersEdit {
				h.must("echo 192.0.2.8 other >>/etc/hosts")

				for file := range sharedFiles {
					h.addPart(file, "other")
				}
			}

			t.Log(h.expect(way+" --dry-run", 0))
			h.expect(way, 0)

			for _, file := range slices.Sorted(maps.Keys(sharedFiles)) {
				if gates := h.settings(file).Gates; gates["other"] != othersEdit || gates["keel1"] || gates["level=1"] {
					t.Errorf("%s leaves in %s:\n%s", way, file, h.read(file))
				}
			}

			states[way] = newOracle(h).state() + h.must("dpkg --get-selections vault")
		}

		if diff := gocmp.Diff(states["undo"], states["node prune x"]); diff != "" {
			t.Errorf("(-undo +pruning):\n%s", diff)
		}
	}
}

func TestUndo_meansOnlyTheNewestAttempt(t *testing.T) {
	parts.Need(t, "root", "services-root")

	h := newScratchHost(t)
	h.write("/etc/keel/broken.yaml", "{")
	h.write(instance, "version: 1\nunknown: 1")

	for i, refused := range []string{
		"apply -f " + h.declare("lockout", "{"+file(keysOf("admin"), "")+"}"),
		"apply -f " + h.declare("invalid", "{type: nothing}"),
		"apply -f /etc/keel/broken.yaml",
		specApply,
	} {
		h.expect("apply -f "+h.declare("good", "{"+file("/etc/motd", fmt.Sprint(i))+"}"), 0)

		if out, code := h.keel(refused); code == 0 {
			t.Fatalf("%s: %s", refused, out)
		}

		h.expect("undo --force", 0, "nothing to undo", fmt.Sprint("keel undo ", i+1))
	}
}

func TestDirectories_ofSeveralOwners(t *testing.T) {
	parts.Need(t, "root", "services-root")

	h := newScratchHost(t)
	line := "apply -f " + h.declare("shop", `{resources: [
  {type: user, params: {name: deploy, groups: www-data}},
  {type: directory, params: {path: /srv/shop, owner: deploy}},
  {type: directory, params: {path: /srv/shop/storage, owner: www-data, group: www-data, mode: '0775'}},
  {type: file, params: {path: /srv/shop/storage/logs/.keep, content: '', owner: www-data}}]}`)

	if out := h.expect(line+" --dry-run", 0); strings.Contains(out, "Warning") {
		t.Error(out)
	}

	h.expect(line, 0)
	h.expect(line, 0, "unchanged")
	h.expect("undo", 0)
	h.must("test ! -e /srv/shop")
}
