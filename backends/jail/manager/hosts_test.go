package manager_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// hostsRecorder keeps the /etc/hosts of each jail open, as a mount does.
type hostsRecorder struct {
	driver.Jails

	t     *testing.T
	files map[string]*os.File
}

func (r hostsRecorder) Create(ctx context.Context, c driver.Config) error {
	for _, f := range c.Files {
		if f.Path != "/etc/hosts" {
			continue
		}

		file, err := os.Open(f.Source)
		if err != nil {
			return err
		}

		r.t.Cleanup(func() { _ = file.Close() })
		r.files[c.Name] = file
	}

	return r.Jails.Create(ctx, c)
}

// lookup returns the addresses that a jail finds for a name.
func (r hostsRecorder) lookup(from, name string) string {
	content := make([]byte, 4096)
	n, _ := r.files[driver.JailName(from)].ReadAt(content, 0)

	var addresses []string
	for line := range strings.Lines(string(content[:n])) {
		if words := strings.Fields(line); slices.Contains(words, name) {
			addresses = append(addresses, words[0])
		}
	}

	return strings.Join(addresses, " ")
}

func inDomain(address, domain string, aliases ...string) func(*apijail.Spec) {
	return func(s *apijail.Spec) {
		s.Network = apijail.Network{Address: address + "/24", Domain: domain, Aliases: aliases}
	}
}

func TestHosts(t *testing.T) {
	f := newFixture(t)
	hosts := hostsRecorder{Jails: f.machine.Driver().Jails, t: t, files: map[string]*os.File{}}
	f.hostsDir = t.TempDir()
	f.wrap = func(d *driver.Driver) { d.Jails = hosts }
	f.start()

	f.up("shop-web", inDomain("10.0.60.2", "shop"))
	f.up("shop-db", inDomain("10.0.60.3", "shop", "db"))
	f.up("blog-db", inDomain("10.0.60.4", "blog", "db"))
	f.up("db", inDomain("10.0.60.5", ""))

	f.up("far", func(s *apijail.Spec) {
		s.Network = apijail.Network{Bridge: "keel1", Address: "10.0.61.2/24"}
		s.Hostname = "mq"
		s.HostAliases = []apijail.HostAlias{{IP: apijail.HostGateway, Hostnames: []string{"gateway"}}}
	})

	f.equal("the alias in the own domain", hosts.lookup("shop-web", "db"), "10.0.60.3")
	f.equal("the same alias in another", hosts.lookup("blog-db", "db"), "10.0.60.4")
	f.equal("a jail of another domain", hosts.lookup("shop-web", "blog-db"), "10.0.60.4")
	f.equal("a jail on another bridge", hosts.lookup("shop-web", "far"), "")
	f.equal("the hostname", hosts.lookup("far", "mq"), "10.0.61.2")
	f.equal("the host", hosts.lookup("far", "gateway"), "10.0.61.1")

	f.start()
	f.do(f.manager.RecordDelete(t.Context(), "shop-db"))
	f.do(f.manager.RecordDelete(t.Context(), "blog-db"))

	for range 3 {
		f.pass(settleTime)
	}

	f.equal("a deleted jail", hosts.lookup("shop-web", "shop-db"), "")
	f.equal("a name that is no longer hidden", hosts.lookup("shop-web", "db"), "10.0.60.5")

	files, err := os.ReadDir(f.hostsDir)
	f.do(err)
	f.equal("files in use", len(files), 3)
}

func TestHosts_ofASuccessorWithOtherNames(t *testing.T) {
	f := newFixture(t)
	hosts := hostsRecorder{Jails: f.machine.Driver().Jails, t: t, files: map[string]*os.File{}}
	f.hostsDir = t.TempDir()
	f.wrap = func(d *driver.Driver) { d.Jails = hosts }
	f.start()

	// Without a grace period, one run both removes the jail and creates its successor.
	f.up("db", func(s *apijail.Spec) {
		inDomain("10.0.60.2", "shop")(s)
		s.StopGracePeriod = "0s"
	})

	f.do(f.manager.RecordRecreate(t.Context(), spec("db", inDomain("10.0.60.3", "blog", "store"))))

	for range 3 {
		f.pass(settleTime)

		if err := f.result("db").Err; errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
	}

	f.running("db", true)
	f.equal("its alias", hosts.lookup("db", "store"), "10.0.60.3")
}
