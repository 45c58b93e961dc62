package user

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/contract"
)

func TestGroup_Restore_keepsAGroupInUse(t *testing.T) {
	for name, kept := range map[string]bool{"adm": false, "sudo": true, "bob": true} {
		root := ownAccount(t, "etc/passwd", passwd)
		c := contract.Call(t, root, fake{root: root}, nil)

		err := Group{}.Restore(t.Context(), c, []handler.ObjectState{with(name, "ensure", "absent")})
		entry, _ := groupEntry(c.Request, name)

		if errors.As(err, new(*handler.KeptError)) != kept || (entry != nil) != kept {
			t.Errorf("%s: got %v and the entry %q", name, err, entry)
		}
	}
}

// Pruning would remove an account that was captured as absent.
func TestCapture_unreadableIsNotAbsent(t *testing.T) {
	root := t.TempDir()
	contract.Files("etc/passwd/x", "", "etc/group/x", "")(t, root)

	for _, h := range []handler.Restorer{Handler{}, Group{}} {
		if state, err := h.Capture(t.Context(), contract.Call(t, root, nil, with("bob")).Request); err == nil {
			t.Errorf("%T: got %v", h, state)
		}
	}
}

func TestCapture_storesNoPasswordHash(t *testing.T) {
	root := ownAccount(t, "etc/passwd", strings.Replace(passwd, "bob:x", "bob:!hunter2", 1))

	state, err := Handler{}.Capture(t.Context(), contract.Call(t, root, nil, with("bob", "passwordLocked", "false")).Request)
	if err != nil || state["passwordLocked"] != "true" || strings.Contains(fmt.Sprint(state), "hunter2") {
		t.Errorf("got %v, %v", state, err)
	}
}

func TestEarlierGroups_revertsOnlyItsOwnChanges(t *testing.T) {
	before := handler.ObjectState{"member:granted": "false", "member:revoked": "true"}
	if got := earlierGroups([]string{"granted", "other"}, before); !slices.Equal(got, []string{"other", "revoked"}) {
		t.Errorf("got %q", got)
	}
}
