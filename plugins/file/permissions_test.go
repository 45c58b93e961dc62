package file

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

func TestPermissions_givesAwayATreeAndTakesItBack(t *testing.T) {
	parts.Need(t, "root")

	paths := []string{"/app", "/app/a", "/app/a/b", "/app/a/b/c"}

	for _, before := range [][]int{{0, 0, 0, 0}, {7, 0, 0, 0}, {0, 7, 0, 0}, {8, 8, 8, 8}} {
		root := t.TempDir()
		contract.Files(paths[3], "")(t, root)

		for i, name := range paths {
			if err := errors.Join(os.Chown(root+name, before[i], 0), os.Chmod(root+name, 0o755)); err != nil {
				t.Fatal(err)
			}
		}

		c := contract.Call(t, root, nil, map[string]string{"path": "/app/**", "type": "any", "owner": "7"})
		log := c.Tree.UndoLog("/var/lib/keel/undo")
		c.Tree = c.Tree.WithUndo(t.Context(), log)

		owners := func() (uids []int) {
			for _, name := range paths {
				state, _ := c.Files.Fingerprint(name)
				uids = append(uids, state.UID)
			}

			return uids
		}

		if _, err := (Permissions{}).Ensure(t.Context(), c); err != nil || !slices.Equal(owners()[1:], []int{7, 7, 7}) {
			t.Errorf("from %v: got %v, %v", before, owners(), err)
		}

		records, err := log.Records()
		for _, record := range slices.Backward(records) {
			err = errors.Join(err, log.Restore(t.Context(), record))
		}

		if err != nil || !slices.Equal(owners(), before) {
			t.Errorf("back to %v: got %v, %v", before, owners(), err)
		}
	}
}

func TestPermissions_oneFileFailsAlone(t *testing.T) {
	root := t.TempDir()
	contract.Files("home/ann/key", "", "home/bob/key", "")(t, root)

	if err := os.Link(root+"/home/ann/key", root+"/other"); err != nil {
		t.Fatal(err)
	}

	c := contract.Call(t, root, nil, map[string]string{"path": "/home/*/key", "mode": "0400"})
	target := handler.NewExecutor(root, c.Tree, nil).Target(handler.Spec{Handler: Permissions{}, Params: c.Params})

	for range 2 {
		res := drift.Ensure(t.Context(), target, drift.Options{})
		anns, _ := c.Files.Stat("/home/ann/key")
		bobs, _ := c.Files.Stat("/home/bob/key")

		if !strings.Contains(fmt.Sprint(res.Err), "hard links") || anns.Mode() == 0o400 || bobs.Mode() != 0o400 {
			t.Errorf("got %v and %v: %v", anns.Mode(), bobs.Mode(), res.Err)
		}
	}
}

func TestPermissions_entersNoDirectoryThatAUserMayHaveRenamed(t *testing.T) {
	parts.Need(t, "root")

	root := t.TempDir()
	contract.Files("home/ann/www/secret", "")(t, root)

	if err := os.Chown(root+"/home/ann", 7, 7); err != nil {
		t.Fatal(err)
	}

	c := contract.Call(t, root, nil, map[string]string{"path": "/home/*/www/*", "mode": "0666"})
	if changed, err := (Permissions{}).Ensure(t.Context(), c); changed || err == nil {
		t.Errorf("got %t, %v", changed, err)
	}

	if declared, observed, _ := (Permissions{}).Observe(t.Context(), c.Request); drift.Compare(declared, observed).InSync() {
		t.Error("what is unreachable counts as correct")
	}
}

func TestPermissions_sparesKeelsFilesAndClearsSetUID(t *testing.T) {
	root := rooted(t, entry{path: "var/lib/keel/a", mode: 0o600}, entry{path: "var/lib/app/a"})
	check(t, os.Chmod(root+"/var/lib/app/a", fs.ModeSetuid|0o755))

	c := call(t, root, values{"path": "/var/**", "mode": "0755"})
	_, err := Permissions{}.Ensure(t.Context(), c)
	check(t, err)

	for name, want := range map[string]fs.FileMode{"/var/lib/keel/a": 0o600, "/var/lib/app/a": 0o755} {
		if info, err := c.Files.Stat(name); err != nil || info.Mode() != want {
			t.Errorf("%s: got %v, %v", name, info.Mode(), err)
		}
	}
}

func TestPermissions_followsNoSymlinkPlantedMeanwhile(t *testing.T) {
	root := rooted(t, entry{path: "app/a/f"}, entry{path: "app/b/f"}, entry{path: "etc/f", mode: 0o600})
	plant := sync.OnceValue(func() error { return errors.Join(os.RemoveAll(root+"/app/b"), os.Symlink("/etc", root+"/app/b")) })

	c := call(t, root, values{"path": "/app/**", "mode": "0666"})
	c.Tree = c.Tree.WithUndo(t.Context(), host.RecorderFunc(func(context.Context, host.Change) error { return plant() }))

	if _, err := (Permissions{}).Ensure(t.Context(), c); !strings.Contains(fmt.Sprint(err), "is a symlink") {
		t.Errorf("got %v", err)
	}

	holds(t, root+"/etc/f", "", "0600")
}

func TestPermissions_refusesEveryWildcardAtTheTop(t *testing.T) {
	for _, pattern := range []string{"/*", "/**/a", "/???/a", "/[a-z]tc/a"} {
		if err := (Permissions{}).Validate(values{"path": pattern, "mode": "0600"}); !strings.Contains(fmt.Sprint(err), "any part of the system") {
			t.Errorf("%s: got %v", pattern, err)
		}
	}
}
