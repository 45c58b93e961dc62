package restart_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestFile_storedFormat(t *testing.T) {
	statetest.Check(t, "node-agent", journal, restart.FileFormat(), restart.Record{
		Phase:       restart.Restarting,
		Units:       map[string]string{"a.service": "0123456789abcdef0123456789abcdef", "b.service": ""},
		Order:       []string{"b.service", "a.service"},
		Reload:      true,
		Loaded:      "1000",
		ReloadUnits: map[string]string{"b.service": "2000"},
		Dependents:  []string{"c.service"},
		Down:        []string{"a.service"},
	})

	root := t.TempDir()
	statetest.Install(t, "node-agent", root)

	record, open, err := restart.NewFile(openTree(t, root), journal).Load(t.Context())
	if !open || strings.Join(record.Names(), " ") != "b.service a.service" {
		t.Errorf("loaded %+v, %v", record, err)
	}
}

func TestFile_leavesANewerJournalAlone(t *testing.T) {
	root := t.TempDir()
	statetest.PutNewer(t, root+journal)
	file := restart.NewFile(openTree(t, root), journal)

	err := loadError(t, file)
	statetest.ExpectNewer(t, err)
	if strings.Contains(fmt.Sprint(err), "drop") {
		t.Errorf("the error suggests removing it: %v", err)
	}

	statetest.ExpectNewer(t, file.Save(t.Context(), restart.Record{Phase: restart.Ensuring}))
	statetest.ExpectNewer(t, file.Clear(t.Context()))
}
