package freebsd

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestState_keepsItsKeys(t *testing.T) {
	statetest.CheckFiles[processSpec](t, stateFormat(), "testdata/state-*/command.json")
	statetest.CheckFiles[anchorState](t, stateFormat(), "testdata/state-*/anchor.json")
}

const newerState = `{"formatVersion":2}`

func TestPublish_leavesNewerRedirectsAlone(t *testing.T) {
	n := network{&system{Options: Options{Dir: t.TempDir()}}}
	if err := writeFile(t.Context(), firewall(n).file(), newerState); err != nil {
		t.Fatal(err)
	}

	if err := n.Publish(t.Context(), driver.Link{Name: "kl0"}, nil); !statefile.IsNewer(err) {
		t.Errorf("got %v", err)
	}

	if text, err := os.ReadFile(firewall(n).file()); string(text) != newerState {
		t.Errorf("the file has %q, %v", text, err)
	}
}

func TestList_aCommandOfANewerReleaseIsUnknown(t *testing.T) {
	h := newFakeHost(t)
	d := New(h.options())
	root := "zroot/keel/jails/ka"

	if err := d.Datasets.Create(t.Context(), root, 0, nil); err != nil {
		t.Fatal(err)
	}
	if err := d.Jails.Create(t.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: d.Datasets.Path(root)}); err != nil {
		t.Fatal(err)
	}
	if err := writeFile(t.Context(), h.own+"/jails/ka"+commandFile, newerState); err != nil {
		t.Fatal(err)
	}

	list, err := d.Jails.List(t.Context())
	if err != nil || !strings.Contains(list["ka"].Unknown, "was written by a newer Keel") {
		t.Errorf("got %+v, %v", list, err)
	}
}
