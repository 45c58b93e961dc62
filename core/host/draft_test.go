package host

import (
	"errors"
	"fmt"
	"os"
	"testing"
)

func openEmptyTree(t *testing.T) (*Tree, string) {
	root := t.TempDir()

	tree, err := OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = tree.Close() })

	return tree, root
}

// The lockout guard evaluates a draft, and looks again only at what that depends on.
func TestDraft_showsThePlannedFiles(t *testing.T) {
	tree, root := openEmptyTree(t)

	err := errors.Join(os.Mkdir(root+"/dir", 0o700), os.WriteFile(root+"/dir/a", []byte("old"), 0o600), os.Symlink("dir", root+"/link"))
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		path    string
		state   Fingerprint
		content []byte
		want    string
	}{
		{"/dir/a", Fingerprint{Mode: 0o666}, nil, `"old" 666 [a]`},
		{"/link/a", Fingerprint{Mode: 0o600}, []byte("new"), `"new" 600 [a]`},
		{"/dir/b", Fingerprint{}, []byte{}, `"old" 600 [a b]`},
		{"/dir/a", Fingerprint{Absent: true}, nil, `"" 0 []`},
		{"/dir", Fingerprint{Absent: true}, nil, `"" 0 []`},
		{"/link", Fingerprint{Link: []byte("/missing")}, nil, `"" 0 []`},
	} {
		staged := NewDraft(&tree.View)
		staged.Stage(tt.path, tt.state, tt.content)

		d := staged.Clone()
		text, _ := d.Read("/link/a", 9)
		info, _ := d.Stat("/link/a")
		names, _ := d.List("/link")

		if got := fmt.Sprintf("%q %o %s", text, info.Mode(), names); got != tt.want {
			t.Errorf("%s %+v: got %s, want %s", tt.path, tt.state, got, tt.want)
		}

		if !d.DependsOn(staged.Resolve(tt.path, Replace)) || d.DependsOn("/other") {
			t.Errorf("%s: it depends on %s and %s", tt.path, d.Visited(), d.Listed())
		}
	}
}

func TestDraftView_keepsTheOwnershipRuleAndAdmitsAGuess(t *testing.T) {
	tree, root := openEmptyTree(t)
	if err := os.WriteFile(root+"/secret", []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}

	draft := NewDraft(&tree.View)
	draft.Stage("/home", Fingerprint{Mode: os.ModeDir | 0o755, UID: 54321}, nil)
	draft.Stage("/home/link", Fingerprint{Mode: os.ModeSymlink, Link: []byte("/secret")}, nil)
	draft.Stage("/link", Fingerprint{Mode: os.ModeSymlink, Link: []byte("/secret")}, nil)

	if text, err := draft.View().Read("/link", 1); string(text) != "x" {
		t.Errorf("through a trusted symlink: got %q, %v", text, err)
	}

	if text, err := draft.View().Read("/home/link", 1); err == nil || draft.IsUncertain() {
		t.Errorf("through a user's symlink: got %q, or a guess", text)
	}

	if _, _ = draft.View().Place("/link"); !draft.IsUncertain() {
		t.Error("an answer for the present host counts as certain")
	}
}
