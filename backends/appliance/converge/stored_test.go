package converge

import (
	"slices"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/appliancetest"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestHookRecord_decidesWhetherHooksRun(t *testing.T) {
	const file = hookRecords + "queue"

	enabled := hookRecord{State: "enabled", Digest: "sha256:0f"}
	statetest.Check(t, "appliance", file, hookFormat(), enabled)

	steps := func(root string, record hookRecord) (texts []string, err error) {
		p := &plan{host: appliancetest.HostAt(t, root, nil)}

		err = planHookRuns(p, file, record, []drift.Step{{Text: "run"}})
		for _, step := range p.changes {
			texts = append(texts, step.Text)
		}

		return texts, err
	}

	root := t.TempDir()
	statetest.Install(t, "appliance", root)

	if texts, err := steps(root, enabled); len(texts) > 0 || err != nil {
		t.Errorf("the same state: %q, %v", texts, err)
	}

	texts, err := steps(root, hookRecord{State: "disabled", Digest: enabled.Digest})
	if !slices.Equal(texts, []string{"clear " + file, "run", "write " + file}) {
		t.Errorf("another state: %q, %v", texts, err)
	}

	statetest.PutNewer(t, root+file)
	_, err = steps(root, enabled)
	statetest.ExpectNewer(t, err)
}
