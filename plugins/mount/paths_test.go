package mount

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

// withSharedDirectory returns a booted root on which every user can rename the entries of /shop.
func withSharedDirectory(t *testing.T, mode fs.FileMode, files ...string) string {
	root := t.TempDir()
	booted(append(files, "shop/x", "")...)(t, root)

	if err := os.Chmod(root+"/shop", mode); err != nil {
		t.Fatal(err)
	}

	return root
}

func TestEnsure_refusesPathsThatOthersCanRedirect(t *testing.T) {
	isMounted := []string{"live", listing("ext4", "rw")}

	for _, tt := range []struct {
		name    string
		handler handler.Handler
		params  params
		files   []string
	}{
		{"mount point", Handler{}, data("path", "/shop/data"), nil},
		{"only fstab differs", Handler{}, data("path", "/shop/data"), isMounted},
		{"unmount", Handler{}, params{"path": "/shop/data", "ensure": "absent"}, isMounted},
		{"image", Handler{}, data("source", "/shop/data"), nil},
		{"bind", Handler{}, params{"path": "/data", "source": "shop/data", "fstype": "none", "options": "bind"}, nil},
		{"overlay", Handler{}, data("options", "lowerdir=/usr:/shop/data"), nil},
		{"swapon", Swap{}, params{"path": "/shop/data"}, nil},
		{"swapoff", Swap{}, params{"path": "/shop/data", "ensure": "absent"}, []string{"live", "/shop/data"}},
	} {
		root := withSharedDirectory(t, 0o777, tt.files...)

		changed, err := tt.handler.Ensure(t.Context(), contract.Call(t, root, fake(t, root), tt.params))
		if changed || !strings.Contains(fmt.Sprint(err), "any user can replace files in /shop") {
			t.Errorf("%s: got %t, %v", tt.name, changed, err)
		}
	}
}

func TestEnsure_removesAnUnsafeEntryAndNoOther(t *testing.T) {
	const unsafe, other = "a /shop/data ext4 rw\n", "b /shop/other ext4 rw\n"

	root := withSharedDirectory(t, 0o777, fstabPath, unsafe+other, "shop/other/x", "")
	if err := os.Symlink("other", root+"/shop/data"); err != nil {
		t.Fatal(err)
	}

	_, err := Handler{}.Ensure(t.Context(), contract.Call(t, root, fake(t, root), params{"path": "/shop/data", "ensure": "absent"}))
	if got, _ := os.ReadFile(root + fstabPath); string(got) != "# "+unsafe+other {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestEnsure_noticesWhoCreatedTheMountPointFirst(t *testing.T) {
	parts.Need(t, "root")

	root := withSharedDirectory(t, fs.ModeSticky|0o777)

	user := host.RecorderFunc(func(context.Context, host.Change) error {
		_ = os.Mkdir(root+"/shop/data", 0o755) // it exists at the second change

		return os.Chown(root+"/shop/data", 1001, 1001)
	})

	spec := handler.Spec{ID: "data", Handler: Handler{}, Params: data("path", "/shop/data")}
	target := contract.Machine(t, root, fake(t, root)).WithUndo(user).Target(spec)

	if err := drift.Ensure(t.Context(), target, drift.Options{}).Err; !strings.Contains(fmt.Sprint(err), "user 1001 can replace") {
		t.Errorf("got %v", err)
	}
}

func TestEnsure_recordsThePathsOfItsUndo(t *testing.T) {
	for _, h := range []handler.Handler{Handler{}, Swap{}} {
		root := t.TempDir()
		booted()(t, root)

		declared := data("path", "/data")
		if h.Name() == "swap" {
			declared = params{"path": "/data"}
		}

		records, _ := contract.Recorded(t, root, fake(t, root), handler.Spec{Handler: h, Params: declared})
		if !slices.ContainsFunc(records, func(r *host.UndoRecord) bool { return slices.Contains(r.Paths, "/data") }) {
			t.Errorf("the undo of %s would not check its path", h.Name())
		}
	}
}

// A mount hides who owns the directory below it, and in /tmp that owner can replace the directory later.
func TestEnsure_withAMountInAStickyDirectory(t *testing.T) {
	const listed = "/dev/a /shop/data ext4 defaults 0 0\n"

	isMounted := []string{"live", listing("ext4", "rw")}
	isListed := append([]string{fstabPath, listed}, isMounted...)

	for _, tt := range []struct {
		name      string
		params    params
		files     []string
		isRefused bool
	}{
		{"bind source", params{"path": "/data", "source": "/shop/data", "fstype": "none", "options": "bind"}, nil, true},
		{"new entry", data("path", "/shop/data"), isMounted, true},
		{"in sync", data("path", "/shop/data"), isListed, false},
		{"remount", params{"path": "/shop/data", "source": "/dev/a", "fstype": "ext4", "options": "ro"}, isListed, false},
		{"removal", params{"path": "/shop/data", "ensure": "absent"}, isListed, false},
		{"removal without an entry", params{"path": "/shop/data", "ensure": "absent"}, isMounted, false},
	} {
		root := withSharedDirectory(t, fs.ModeSticky|0o777, append(tt.files, "proc/1/mounts", listed)...)

		_, err := Handler{}.Ensure(t.Context(), contract.Call(t, root, fake(t, root), tt.params))
		if (err != nil) != tt.isRefused || strings.Contains(fmt.Sprint(err), "hides who owns") != tt.isRefused {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}
