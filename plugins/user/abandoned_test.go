package user

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestUIDForNewUser_inheritsOnlyItsOwnHome(t *testing.T) {
	parts.Need(t, "root")

	for _, tt := range []struct {
		name  string
		homes map[string]int
		want  int // 0: useradd chooses
	}{
		{"nothing is abandoned", nil, 0},
		{"the homes of removed users", map[string]int{"ann": 1001, "joe": 1002}, 1003},
		{"its own home", map[string]int{"eve": 1500}, 1500},
		{"its home belongs to another user", map[string]int{"eve": 1000}, 0},
		{"its home belongs to a service", map[string]int{"eve": 33}, 0},
		{"its home belongs to nobody", map[string]int{"eve": 65534}, 0},
	} {
		root := t.TempDir()
		prepared()(t, root)

		for name, uid := range tt.homes {
			must.NoError(t, os.Mkdir(root+"/home/"+name, 0o700))
			must.NoError(t, os.Chown(root+"/home/"+name, uid, uid))
		}

		c := contract.Call(t, root, nil, with("eve"))
		preview, err := Handler{}.Preview(t.Context(), c.Request)
		must.NoError(t, err)

		useradd := preview.Commands[0]
		got := "0"

		if i := slices.Index(useradd, "-u"); i >= 0 {
			got = useradd[i+1]
		}
		if got != fmt.Sprint(tt.want) {
			t.Errorf("%s: got %q, want the UID %d", tt.name, useradd, tt.want)
		}
	}
}

func TestNewAccounts_inheritNoGroupOfAHome(t *testing.T) {
	parts.Need(t, "root")

	root := t.TempDir()
	prepared("etc/group", "root:x:0:\nbob:x:1000:\nweb:x:1001:\n")(t, root)
	must.NoError(t, os.Mkdir(root+"/home/ann", 0o750))
	must.NoError(t, os.Chown(root+"/home/ann", 1500, 1002))

	for want, h := range map[string]handler.Previewer{"-g 1003": Group{}, "-u 1003": Handler{}} {
		preview, err := h.Preview(t.Context(), contract.Call(t, root, nil, with("eve")).Request)
		must.NoError(t, err)

		if got := strings.Join(preview.Commands[0], " "); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
