package user

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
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

func TestPreviewPrune(t *testing.T) {
	const (
		plain  = "eve:!:999:4::/srv/eve:/bin/sh"
		barred = "eve:!hash:999:4::/srv/eve:/sbin/nologin"
		active = "eve:hash:999:4::/srv/eve:/bin/bash"
		lock   = "[[usermod -L -G  -- eve]]"
	)

	created := with("eve", "ensure", "absent")

	for name, tt := range map[string]struct {
		entry    string
		before   handler.ObjectState
		run      fake
		commands string
		kept     bool
		loss     bool
	}{
		"without files":     {entry: plain, before: created, commands: "[[usermod -G  -- eve] [userdel -- eve]]"},
		"with a password":   {entry: active, before: created, commands: "[[usermod -G  -- eve] [userdel -- eve]]", loss: true},
		"with a locked one": {entry: barred, before: created, commands: "[[usermod -G  -- eve] [userdel -- eve]]", loss: true},
		"with files":        {entry: active, before: created, run: fake{owned: "./srv\n"}, commands: lock, kept: true},
		"find fails":        {entry: active, before: created, run: fake{findErr: io.EOF}, commands: lock, kept: true},
		"a membership": {
			entry:    plain,
			before:   with("eve", "ensure", "absent", "groups", "sudo", "append", "true"),
			commands: "[[usermod -G adm -- eve]]",
		},
		"another shell":     {entry: active, before: with("eve", "shell", "/bin/sh"), commands: "[[usermod -s /bin/sh -- eve]]"},
		"its shell is gone": {entry: active, before: with("eve", "shell", "/bin/zsh"), commands: "[]"},
		"was locked":        {entry: active, before: with("eve", "passwordLocked", "true"), commands: "[[usermod -L -- eve]]"},
		"had a shell":       {entry: barred, before: with("eve", "shell", "/bin/sh"), commands: "[]", kept: true},
		"was not locked":    {entry: barred, before: with("eve", "passwordLocked", "false"), commands: "[]", kept: true},
		"was in group sudo": {entry: barred, before: with("eve", "group", "27"), commands: "[]", kept: true},
		"was removed":       {before: with("eve"), commands: "[]", kept: true},
	} {
		root := ownAccount(t, "etc/passwd", passwd+tt.entry+"\n", "etc/group", "adm:x:4:eve\nsudo:x:27:eve\n")

		got, err := Handler{}.PreviewPrune(t.Context(), contract.Call(t, root, tt.run, nil).Request, []handler.ObjectState{tt.before})
		kept := errors.As(err, new(*handler.KeptError))

		if fmt.Sprint(got.Commands) != tt.commands || kept != tt.kept || (got.Loss != "") != tt.loss {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

func TestPlanUser_takesTheKeysOfALockedUser(t *testing.T) {
	req := contract.Call(t, ownAccount(t, "etc/passwd", passwd+"eve:!:999:4::/home/bob:/bin/sh\n"), fake{owned: "./srv"}, nil).Request

	p, err := planUser(t.Context(), req, with("eve", "ensure", "absent"))
	if keys, ok := p.revokedKeys()["authorizedKeys"]; !ok || keys != "" {
		t.Errorf("got %+v, %v", p, err)
	}
}

func TestGroup_Restore_keepsAGroupWithFiles(t *testing.T) {
	root := ownAccount(t, "etc/passwd", passwd)
	c := contract.Call(t, root, fake{root: root, owned: "./srv"}, nil)

	err := Group{}.Restore(t.Context(), c, []handler.ObjectState{with("adm", "ensure", "absent")})
	if !errors.As(err, new(*handler.KeptError)) {
		t.Errorf("got %v", err)
	}
}

func TestExists_findsEachGrant(t *testing.T) {
	req := contract.Call(t, ownAccount(t, "home/gone/thesis", ""), nil, nil).Request

	var found []string

	for _, name := range []string{"bob", "gone", "never"} {
		for _, o := range handler.Describe(Handler{}, with(name, "groups", "sudo,adm", "authorizedKeys", "")).Objects {
			if exists, _ := (Handler{}).Exists(t.Context(), req, o.ID); exists {
				found = append(found, o.ID.String())
			}
		}
	}

	if want := []string{"user bob", "membership of bob in sudo", "keys of bob"}; !slices.Equal(found, want) {
		t.Errorf("got %q", found)
	}
}

func TestEnsure_revokesTheKeysInAHugeFile(t *testing.T) {
	root := ownAccount(t)

	if err := os.Truncate(root+"/"+keysFile, 1<<40); err != nil {
		t.Fatal(err)
	}

	_, err := Handler{}.Ensure(t.Context(), keysCall(t, root, ""))
	if info, _ := os.Stat(root + "/" + keysFile); info.Size() != 0 {
		t.Errorf("the file has %d bytes: %v", info.Size(), err)
	}
}

func TestPrune_unreadableAccountsAreNotAbsent(t *testing.T) {
	ctx := t.Context()
	root := t.TempDir()
	contract.Files("etc/passwd/x", "", "etc/group/x", "")(t, root)

	req := contract.Call(t, root, fake{}, nil).Request
	errs := map[string]error{}

	_, errs["user"] = Handler{}.Exists(ctx, req, handler.Claim{Kind: kindUser, Name: "bob"})
	_, errs["group"] = Group{}.Exists(ctx, req, handler.Claim{Name: "adm"})
	_, errs["removal"] = planUser(ctx, req, with("bob", "ensure", "absent"))
	_, errs["members"] = plan(ctx, req, "groupdel", "--", "adm")

	for name, err := range errs {
		if err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestPrune_anUnreadablePasswordIsNotEmpty(t *testing.T) {
	req := contract.Call(t, ownAccount(t, "etc/shadow/x", ""), fake{}, with("bob", "passwordLocked", "false")).Request

	if got, err := (Handler{}).Capture(t.Context(), req); err == nil {
		t.Errorf("captured %v", got)
	}

	if _, err := planUser(t.Context(), req, with("bob", "ensure", "absent")); err == nil {
		t.Error("the removal goes ahead")
	}
}

func TestMayHaveKeys(t *testing.T) {
	for file, want := range map[string]bool{
		"known_hosts":                false,
		"authorized_keys":            true,
		"authorized_keys2":           true,
		"authorized_keys/unreadable": true,
	} {
		files := contract.View(t, ownAccount(t, "srv/.ssh/"+file, public("old")+"\n"))

		if got := mayHaveKeys(files, strings.Split("eve:x:999:4::/srv:/bin/sh", ":")); got != want {
			t.Errorf("%s: got %t", file, got)
		}
	}
}

func TestRestore_locksAUserWhoHasProcesses(t *testing.T) {
	root := ownAccount(t, "etc/passwd", passwd+"eve:hash:999:4::/srv/eve:/bin/sh\n")
	run := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "userdel" {
			return nil, &command.ExitError{Code: 8}
		}

		return fake{root: root}.Run(ctx, c)
	})

	err := Handler{}.Restore(t.Context(), contract.Call(t, root, run, nil), []handler.ObjectState{with("eve", "ensure", "absent")})

	users, _ := os.ReadFile(root + "/etc/passwd")
	if !errors.As(err, new(*handler.KeptError)) || !strings.Contains(string(users), "eve:!hash") {
		t.Errorf("got %v and\n%s", err, users)
	}
}

func TestPlanUser_givesBackOnlyTheUsersOwnGroup(t *testing.T) {
	req := contract.Call(t, ownAccount(t, "etc/passwd", "bob:x:1000:4::/:/bin/sh\n"), nil, nil).Request

	for gid, kept := range map[string]bool{"1000": false, "27": true} {
		p, err := planUser(t.Context(), req, with("bob", "group", gid))
		if err != nil || p.Acts() == kept {
			t.Errorf("GID %s: got %+v, %v", gid, p, err)
		}
	}
}
