package appliance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/appliancetest"
)

// failingFS cannot read one file.
type failingFS struct {
	observe.FS
	name string
	err  error
}

func (f failingFS) Read(name string, max int64) ([]byte, error) {
	if name == f.name {
		return nil, fmt.Errorf("read %s: %w", name, f.err)
	}
	return f.FS.Read(name, max)
}

func (f failingFS) List(name string) ([]string, error) {
	if name == f.name {
		return nil, fmt.Errorf("list %s: %w", name, f.err)
	}
	return f.FS.List(name)
}

func (f failingFS) Stat(name string) (host.Info, error) {
	if name == f.name {
		return host.Info{}, fmt.Errorf("stat %s: %w", name, f.err)
	}
	return f.FS.Stat(name)
}

func (f failingFS) Lstat(name string) (host.Info, error) {
	if _, err := f.Stat(name); name == f.name {
		return host.Info{}, err
	}
	return f.FS.Lstat(name)
}

// unknowns returns the Unknowns of all readers by path.
func unknowns(t *testing.T, insp observe.Inspector) map[string]drift.Unknown {
	all := map[string]drift.Unknown{}
	for _, r := range readers() {
		for _, entry := range r.Read(t.Context(), insp) {
			if u, ok := entry.Value.(drift.Unknown); ok {
				all[entry.Path.String()] = u
			}
		}
	}
	return all
}

// TestReaders_unreadableIsUnknown: an unreadable source gives unknown, whatever
// other sources contain.
func TestReaders_unreadableIsUnknown(t *testing.T) {
	full := appliancetest.Tree{
		"etc/hostname":                  "blog.example.org\n",
		"etc/hosts":                     "192.0.2.1 www.example.org blog.example.org\n",
		"etc/resolv.conf":               "nameserver 192.0.2.53\nnameserver 127.0.0.53\n",
		"etc/network/interfaces":        "source interfaces.d/*\niface eth0 inet manual\n  dns-nameservers 192.0.2.54\n",
		"etc/network/interfaces.d/eth1": "iface eth1 inet manual\n  dns-nameservers 192.0.2.55\n",
		"sbin/resolvconf":               "",
		"etc/passwd":                    "root:x:0:0:root:/root:/bin/bash\n",
	}
	root := full.Write(t)
	before := unknowns(t, appliancetest.HostAt(t, root, nil))
	for _, tt := range []struct {
		name, kind, reason string
		err                error
	}{
		{"permission", drift.Permission, " permission denied (root only)", fs.ErrPermission},
		{"any other error", drift.Malformed, " not readable: input/output error", errors.New("input/output error")},
		{"time is up", drift.Timeout, " not read: context deadline exceeded", context.DeadlineExceeded},
	} {
		for file, affected := range map[string][]string{
			"/etc/hostname":                  {"instance.hostname", "instance.fqdn"},
			"/etc/hosts":                     {"instance.fqdn"},
			"/etc/resolv.conf":               {"network.nameservers"},
			"/etc/network/interfaces":        {"network.nameservers", "network.interfaces", "network.managed_by"},
			"/etc/network/interfaces.d/eth1": {"network.nameservers", "network.interfaces", "network.managed_by"},
			"/sbin/resolvconf":               {"network.nameservers"},
			"/root/.acme.sh":                 {"tls.acme"},
		} {
			t.Run(tt.name+" "+file, func(t *testing.T) {
				h := appliancetest.HostAt(t, root, appliancetest.NoCommands{TB: t})
				h.Files = failingFS{h.Files, file, tt.err}
				unknown := unknowns(t, h)
				for path, u := range unknown {
					if before[path] == u {
						delete(unknown, path)
					} else if u.Kind != tt.kind || !strings.Contains(u.Reason, file+tt.reason) {
						t.Errorf("%s: %s, %q", path, u.Kind, u.Reason)
					}
				}
				for _, path := range affected {
					if _, ok := unknown[path]; !ok {
						t.Errorf("%s is not unknown", path)
					}
				}
				if len(unknown) != len(affected) {
					t.Errorf("unknown are %v, want %v", unknown, affected)
				}
			})
		}
	}
}
