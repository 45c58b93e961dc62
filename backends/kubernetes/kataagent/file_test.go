package kataagent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/test/support/contract"
)

// A symlink can appear after readFile has looked for one.
func TestWriteFile_followsNoSymlink(t *testing.T) {
	for link, target := range map[string]string{"unrelated": "other", "containerd.d": "other", name: "../other/kata.toml"} {
		root := t.TempDir()
		contract.Files("other/kata.toml", "theirs")(t, root)

		at := filepath.Join(root, link)
		if err := errors.Join(os.MkdirAll(filepath.Dir(at), 0o755), os.Symlink(target, at)); err != nil {
			t.Fatal(err)
		}

		want := desiredState{content: []byte("ours")}

		_, err := writeFile(t.Context(), contract.Open(t, root), want, os.Getuid(), os.Getgid())
		if (err == nil) != (link == "unrelated") {
			t.Errorf("%s: got %v", link, err)
		}
	}
}

func TestFileState_showsWhatGivesMoreAccess(t *testing.T) {
	root := t.TempDir()
	contract.Files(name, "")(t, root)

	if err := os.Chmod(filepath.Join(root, name), 0o600|os.ModeSetuid); err != nil {
		t.Fatal(err)
	}

	state, err := readFile(contract.Open(t, root))
	if err != nil {
		t.Fatal(err)
	}

	state.info.ACL = true

	if got := state.mode(kata.Ref{Kind: kata.Secret}); got != "0600 with special bits with an ACL" {
		t.Errorf("got %v", got)
	}
}
