package rootfs_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

// scratch returns a new directory, in which a script has run.
func scratch(t *testing.T, script string) string {
	t.Helper()

	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = t.TempDir()

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return cmd.Dir
}

func TestLookupUser_neverFallsBackToRoot(t *testing.T) {
	root := scratch(t, "mkdir etc; echo app:x:7:8::/:/bin/sh >etc/passwd")

	if u, err := rootfs.LookupUser(root, "app"); err != nil || u.Uid != 7 || u.Gid != 8 {
		t.Errorf("got %v and %v", u, err)
	}

	for _, tt := range []struct{ name, root, user string }{
		{"an unknown user", root, "ann"},
		{"an unknown group", root, "app:web"},
		{"a link to the host's accounts", scratch(t, "ln -s "+root+"/etc etc"), "app"},
		{"unreadable accounts", scratch(t, "mkdir -p etc/passwd"), "7"},
	} {
		if u, err := rootfs.LookupUser(tt.root, tt.user); err == nil {
			t.Errorf("%s: got %v", tt.name, u)
		}
	}
}

func TestCopyDirectory_followsLinksOnlyInTheRoot(t *testing.T) {
	dir := scratch(t, `mkdir -p volume secrets "root$PWD/secrets"
		echo host >secrets/file
		echo image >"root$PWD/secrets/file"
		chmod 710 "root$PWD/secrets"
		ln -s "$PWD/secrets" root/data`)

	owner := fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid())
	if err := rootfs.CopyDirectory(dir+"/root", "/data", dir+"/volume", owner, func(from string) error {
		return volumefs.Copy(t.Context(), from, dir+"/volume")
	}); err != nil {
		t.Fatal(err)
	}

	if got, err := os.ReadFile(dir + "/volume/file"); string(got) != "image\n" {
		t.Errorf("got %q and %v", got, err)
	}

	if info, err := os.Stat(dir + "/volume"); err != nil || info.Mode().Perm() != 0o710 {
		t.Errorf("the volume lacks the mode of the directory: %v, %v", info, err)
	}
}

func TestFindChanged(t *testing.T) {
	const clone = "mkdir -p image/data/cache; echo a >image/data/db; touch -t 202001010000 image/data/db; cp -Rp image root; cd root/data; "

	for change, want := range map[string]string{
		"touch empty":                           "",
		"echo b >cache/file":                    "",
		"echo b >../elsewhere":                  "",
		"ln -s /etc host":                       "",
		"echo b >cache2":                        "/data/cache2",
		"echo b >db":                            "/data/db",
		"echo bb >db; touch -t 202001010000 db": "/data/db",
	} {
		dir := scratch(t, clone+change)

		got, err := rootfs.FindChanged(t.Context(), dir+"/root", dir+"/image", "/data", []string{"/data/cache"})
		if got != want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", change, got, err, want)
		}
	}
}

func TestFindProgram(t *testing.T) {
	image := scratch(t, "mkdir -p bin/dir; touch bin/app bin/text; chmod +x bin/app; ln -s /bin/sh bin/host")

	for program, want := range map[string]bool{"app": true, "/bin/app": true, "../bin/app": true, "/data/run": true, "text": false, "dir": false, "host": false} {
		err := rootfs.FindProgram(image, program, "/srv", []string{"PATH=/usr/local/bin:/usr/bin:/bin"}, []string{"/data"})
		if (err == nil) != want {
			t.Errorf("%s: got %v", program, err)
		}
	}
}

func TestLookupUser_readsWhatIsMountedOverTheAccounts(t *testing.T) {
	dir := scratch(t, `mkdir -p root/etc volume planted
echo app:x:1:1::/: >root/etc/passwd
echo app:x:2:2::/: >volume/passwd
ln -s "$PWD/volume/passwd" planted/passwd`)

	for _, tt := range []struct {
		source string
		target string
		want   int // 0: there is no such user
	}{
		{"/volume", "/etc", 2},
		{"/volume/passwd", "/etc/passwd", 2},
		{"/volume", "/et", 1},
		{"/planted", "/etc", 0},
	} {
		u, err := rootfs.LookupUser(dir+"/root", "app", storage.Mount{Source: dir + tt.source, Target: dir + "/root" + tt.target})
		if (err != nil) != (tt.want == 0) || (err == nil && u.Uid != tt.want) {
			t.Errorf("%+v: got %+v, %v", tt, u, err)
		}
	}
}

func TestFindChanged_overlooksNoData(t *testing.T) {
	for script, want := range map[string]string{
		"mkdir real; echo a >real/db; ln -s /real data":         "/real/db",
		"mkdir data; echo a >data/a; echo a >data/db":           "/data/db",
		"mkdir -p data/x/y; touch data/b; echo a >data/x/y/.db": "/data/x/y/.db",
	} {
		got, err := rootfs.FindChanged(t.Context(), scratch(t, script), t.TempDir(), "/data", []string{"/data/a"})
		if got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %s", script, got, err, want)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if _, err := rootfs.FindChanged(ctx, t.TempDir(), t.TempDir(), "/", nil); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted search: got %v", err)
	}
}
