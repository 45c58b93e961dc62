package manager_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
)

// compared returns the texts of the steps, and the fields that differ.
func (f *fixture) compared(j *apijail.Jail) (steps, differ []string, c jailapi.Comparison) {
	f.Helper()
	c, err := f.manager.Compare(f.Context(), j, false)
	f.do(err)
	for _, s := range c.Steps {
		steps = append(steps, s.Text)
	}
	for _, l := range c.Declared {
		path := strings.Join(l.Path, ".")
		o := c.Observed[slices.IndexFunc(c.Observed, func(o jailapi.Field) bool { return strings.Join(o.Path, ".") == path })]
		if l.Skip == "" && o.Unknown == "" && textOf(l.Value) != textOf(o.Value) {
			differ = append(differ, path)
		}
	}
	return steps, differ, c
}

func textOf(v any) string { return drift.Text(drift.Canon(v)) }

func TestCompare(t *testing.T) {
	f := newFixture(t)
	if steps, _, _ := f.compared(spec("web", nil)); len(steps) < 5 || steps[0] != "store the document of web" {
		t.Errorf("a new jail: %q", steps)
	}
	f.equal("records", f.records(), []string(nil))
	f.up("web", nil)
	for _, tt := range []struct {
		name          string
		edit          func(*apijail.Spec)
		steps, differ []string
	}{
		{"nothing", nil, nil, nil},
		{"the command", func(s *apijail.Spec) { s.Command = []string{"/x"} }, []string{"store the document of web", "stop the command of keel-web"}, []string{"outdated", "command"}},
		{"a limit", func(s *apijail.Spec) { s.Resources.CPU = "2" },
			[]string{"store the document of web", "limit keel-web to 2 cpu and 512M of memory"}, []string{"resources.cpu"}},
		{"the image", func(s *apijail.Spec) { s.Image = "base/x" }, nil, []string{"image"}},
		{"the address", func(s *apijail.Spec) { s.Network.Address = "10.0.60.77/24" }, nil, []string{"isolation", "network.address"}},
		{"a smaller volume", func(s *apijail.Spec) { s.Volumes[0].Size = "7G" }, nil, []string{"volumes.web-data.size", "volumes"}},
	} {
		steps, differ, _ := f.compared(spec("web", tt.edit))
		f.equal(tt.name+": steps", steps, tt.steps)
		f.equal(tt.name+": fields that differ", differ, tt.differ)
	}

	f.do(f.machine.AddImage(t.Context(), pool+"/keel/base/x"))
	_, _, c := f.compared(spec("web", func(s *apijail.Spec) { s.Image = "base/x" }))
	i := slices.IndexFunc(c.Observed, func(l jailapi.Field) bool { return slices.Equal(l.Path, []string{"image"}) })
	if got := c.Observed[i]; got.Value != image || !strings.HasPrefix(got.Note, "cannot change: ") {
		t.Errorf("another image: %+v", got)
	}

	f.do(f.machine.MarkExited(t.Context(), "keel-web", 0))
	never := spec("web", policy(apijail.Never))
	if steps, differ, _ := f.compared(never); len(steps) != 1 || len(differ) != 1 || differ[0] != "restartPolicy" {
		t.Errorf("a command that may end: %q, %q", steps, differ)
	}
	if steps, _, _ := f.compared(spec("web", nil)); len(steps) == 0 || !strings.HasPrefix(steps[0], "start ") {
		t.Errorf("an exited command: %q", steps)
	}
	f.machine.Fail("list jails", "", errors.New("no response"))
	if _, _, c := f.compared(spec("web", nil)); !strings.Contains(c.Failure, "no response") || len(c.Steps) > 0 {
		t.Errorf("without a response of the host: %+v", c)
	}
}

// A field that is marked as observed is not compared with the stored spec, so the host must show it.
func TestCompare_findsEveryObservedField(t *testing.T) {
	edits := map[string]func(*apijail.Spec){
		"network.vnet":                nil, // it has only one value
		"network.bridge":              func(s *apijail.Spec) { s.Network.Bridge = "keel1" },
		"ports[].containerPort":       func(s *apijail.Spec) { s.Ports[0].ContainerPort++ },
		"ports[].hostPort":            func(s *apijail.Spec) { s.Ports[0].HostPort++ },
		"ports[].hostIP":              func(s *apijail.Spec) { s.Ports[0].HostIP = "192.0.2.1" },
		"ports[].protocol":            func(s *apijail.Spec) { s.Ports[0].Protocol = "UDP" },
		"resources.cpu":               func(s *apijail.Spec) { s.Resources.CPU = "3" },
		"resources.memory":            func(s *apijail.Spec) { s.Resources.Memory = "1G" },
		"resources.pids":              func(s *apijail.Spec) { s.Resources.PIDs = 100 },
		"resources.ephemeral-storage": func(s *apijail.Spec) { s.Resources.EphemeralStorage = "1G" },
		"volumes[].size":              func(s *apijail.Spec) { s.Volumes[0].Size = "9G" },
	}
	withPort := func(s *apijail.Spec) { s.Ports = []apijail.Port{{ContainerPort: 80, HostPort: 8080}} }

	f := newFixture(t)
	f.up("web", withPort)

	for _, doc := range apijail.SpecFields() {
		edit, listed := edits[doc.Path]
		if listed != doc.Observed {
			t.Errorf("%s: observed is %v, and listed here %v", doc.Path, doc.Observed, listed)
		}
		if edit == nil {
			continue
		}

		changed := spec("web", withPort)
		edit(&changed.Spec)

		_, differ, _ := f.compared(changed)
		if !slices.ContainsFunc(differ, func(path string) bool { return path != "outdated" }) {
			t.Errorf("a change of %s is not shown", doc.Path)
		}
	}
}
