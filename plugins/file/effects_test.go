package file

import (
	"context"
	"io/fs"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

// The lockout check sees a change only through its effects.
func TestPreview_effects(t *testing.T) {
	root := t.TempDir()
	contract.Files("srv/keys/a", "old\n")(t, root)

	const name = "/srv/keys/a"
	mode := new(fs.FileMode(0o777))
	directory := NewDirectory(func(_ context.Context, _ handler.Request, files []string) ([]string, error) {
		return files, nil
	})

	for _, tt := range []struct {
		handler handler.Previewer
		params  map[string]string
		want    drift.Effect // the last
	}{
		{
			New(),
			map[string]string{"path": name, "content": "", "mode": "0777", "owner": "7"},
			drift.Effect{Path: name, Follow: true, Content: []byte{}, Mode: mode, UID: new(7)},
		},
		{New(), map[string]string{"path": name, "ensure": "absent"}, drift.Effect{Path: name, Absent: true, Content: []byte{}}},
		{Link{}, map[string]string{"path": name, "target": "/b"}, drift.Effect{Path: name, Link: "/b"}},
		{directory, map[string]string{"path": "/srv", "mode": "0777"}, drift.Effect{Path: "/srv", Follow: true, Mode: mode}},
		{directory, map[string]string{"path": "/srv/keys", "purge": "true"}, drift.Effect{Path: name, Absent: true}},
		{
			Permissions{},
			map[string]string{"path": "/srv/keys/*", "mode": "0777", "owner": "7"},
			drift.Effect{Path: name, Mode: mode, UID: new(7)},
		},
		{
			NewLine(),
			map[string]string{"path": name, "line": "old", "ensure": "absent"},
			drift.Effect{Path: name, Follow: true, Base: []byte("old\n"), Content: []byte{}},
		},
	} {
		got, err := tt.handler.Preview(t.Context(), contract.Call(t, root, nil, tt.params).Request)
		if err != nil || len(got.Effects) == 0 {
			t.Errorf("%v: no effects: %v", tt.params, err)
			continue
		}

		if diff := cmp.Diff(tt.want, got.Effects[len(got.Effects)-1]); diff != "" {
			t.Errorf("%v (-want +got):\n%s", tt.params, diff)
		}
	}
}
