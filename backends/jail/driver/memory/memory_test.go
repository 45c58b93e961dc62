package memory_test

import (
	"errors"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/test/support/contract"
)

func TestHost_contract(t *testing.T) {
	machines := map[*testing.T]*memory.Simulator{}
	made := func(t *testing.T) driver.Driver {
		m := memory.New(t.TempDir(), time.Now)
		machines[t] = m
		if err := m.AddImage(t.Context(), "tank/keel/base/x"); err != nil {
			t.Fatal(err)
		}
		return m.Driver()
	}
	contract.JailDriver(t, contract.JailHost{
		Image: "tank/keel/base/x", Pool: "tank/keel/jails", Sleep: []string{"/exit", "0", "after", "1h"}, Talk: []string{"/exit", "3"},
		Driver:  made,
		Restart: func(t *testing.T, _ driver.Driver) driver.Driver { return machines[t].Driver() },
		Unlimited: func(t *testing.T) driver.Driver {
			d := made(t)
			if err := machines[t].WithoutLimits(t.Context(), "no racct"); err != nil {
				t.Fatal(err)
			}
			return d
		},
		Exit: func(t *testing.T, _ driver.Driver, name string) {
			if err := machines[t].MarkExited(t.Context(), name, 3); err != nil {
				t.Fatal(err)
			}
		},
		Foreign: func(t *testing.T, _ driver.Driver, name string) {
			if err := machines[t].AddForeignLink(t.Context(), name); err != nil {
				t.Fatal(err)
			}
		},
	})
}

func TestHost_injectedFaults(t *testing.T) {
	m := memory.New(t.TempDir(), time.Now)
	if err := m.AddImage(t.Context(), "base"); err != nil {
		t.Fatal(err)
	}
	d, boom := m.Driver(), errors.New("boom")
	m.Fail("clone", "web", boom)
	if err := d.Datasets.Clone(t.Context(), "base", "web", 0); !errors.Is(err, boom) || err.Error() != "clone web: boom" {
		t.Errorf("got %v", err)
	}
	m.Fail("clone", "web", nil)
	if err := d.Datasets.Clone(t.Context(), "base", "web", 0); err != nil {
		t.Error(err)
	}
	for _, op := range []string{"list jails", "list limits", "list datasets", "list mounts", "list network"} {
		m.Fail(op, "", boom)
	}
	_, err1 := d.Jails.List(t.Context())
	_, err2 := d.Jails.Limits(t.Context())
	_, err3 := d.Datasets.List(t.Context())
	_, err4 := d.Mounts.List(t.Context())
	_, err5 := d.Network.List(t.Context())
	for i, err := range []error{err1, err2, err3, err4, err5} {
		if !errors.Is(err, boom) {
			t.Errorf("listing %d: %v", i+1, err)
		}
	}
	if err := m.MarkBusy(t.Context(), "web", true); err != nil {
		t.Fatal(err)
	}
	if err := d.Datasets.Destroy(t.Context(), "web"); !errors.Is(err, driver.ErrBusy) {
		t.Errorf("busy: %v", err)
	}
	if err := m.Reboot(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := d.Datasets.Destroy(t.Context(), "web"); err != nil {
		t.Errorf("after the reboot: %v", err)
	}
}
