package lastpass

import (
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/statetest"
)

var noon = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

func TestRecord_storedFormat(t *testing.T) {
	statetest.Check(t, "node-agent", File, format(), Record{
		Time:       noon,
		Folder:     "/etc/keel/nodeconfigs",
		Agent:      Running,
		Unreadable: []string{"a.yaml: file is empty"},
		Failed:     map[string]string{"motd": "the disk is full"},
	})
}

func TestSave_aSinglePassReplacesAllButALiveAgent(t *testing.T) {
	for name, tt := range map[string]struct {
		stored Record
		stays  bool
	}{
		"a live agent":     {Record{Time: noon, Agent: Running}, true},
		"an overdue agent": {Record{Time: noon.Add(-maxAge), Agent: Running}, false},
		"a stopped agent":  {Record{Time: noon, Agent: Stopped}, false},
		"a failed pass":    {Record{Time: noon, Unreadable: []string{"a.yaml"}}, false},
	} {
		h := hosttest.New(t)
		h.Must(Save(t.Context(), h.Tree, tt.stored))
		h.Must(Save(t.Context(), h.Tree, Record{Time: noon}))

		if got, err := Load(h.Tree); err != nil || got.Time.IsZero() == tt.stays {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestSave_aSubfolderDoesNotClearTheFailureOfItsFolder(t *testing.T) {
	for folder, stays := range map[string]bool{"/site/base": true, "/site": false, "/site2": false} {
		h := hosttest.New(t)
		h.Must(Save(t.Context(), h.Tree, Record{Time: noon, Folder: "/site", Unreadable: []string{"web/a.yaml"}}))
		h.Must(Save(t.Context(), h.Tree, Record{Time: noon, Folder: folder}))

		if got, err := Load(h.Tree); err != nil || got.Time.IsZero() == stays {
			t.Errorf("%s: got %+v, %v", folder, got, err)
		}
	}
}
