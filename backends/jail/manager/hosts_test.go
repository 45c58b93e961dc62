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
	b := newFixture(t)
	hosts := hostsRecorder{Jails: b.machine.Driver().Jails, t: t, files: map[string]*os.File{}}
	b.hostsDir = t.TempDir()
	b.wrap = func(d *driver.Driver) { d.Jails = hosts }
	b.start()

	b.up("shop-web", inDomain("10.0.60.2", "shop"))
	b.up("shop-db", inDomain("10.0.60.3", "shop", "db"))
	b.up("blog-db", inDomain("10.0.60.4", "blog", "db"))
	b.up("db", inDomain("10.0.60.5", ""))

	b.up("far", func(s *apijail.Spec) {
		s.Network = apijail.Network{Bridge: "keel1", Address: "10.0.61.2/24"}
		s.Hostname = "mq"
		s.HostAliases = []apijail.HostAlias{{IP: apijail.HostGateway, Hostnames: []string{"gateway"}}}
	})

	b.equal("the alias in the own domain", hosts.lookup("shop-web", "db"), "10.0.60.3")
	b.equal("the same alias in another", hosts.lookup("blog-db", "db"), "10.0.60.4")
	b.equal("a jail of another domain", hosts.lookup("shop-web", "blog-db"), "10.0.60.4")
	b.equal("a jail on another bridge", hosts.lookup("shop-web", "far"), "")
	b.equal("the hostname", hosts.lookup("far", "mq"), "10.0.61.2")
	b.equal("the host", hosts.lookup("far", "gateway"), "10.0.61.1")

	b.start()
	b.do(b.manager.RecordDelete(t.Context(), "shop-db"))
	b.do(b.manager.RecordDelete(t.Context(), "blog-db"))

	for range 3 {
		b.pass(settleTime)
	}

	b.equal("a deleted jail", hosts.lookup("shop-web", "shop-db"), "")
	b.equal("a name that is no longer hidden", hosts.lookup("shop-web", "db"), "10.0.60.5")

	files, err := os.ReadDir(b.hostsDir)
	b.do(err)
	b.equal("files in use", len(files), 3)
}

func TestHosts_ofASuccessorWithOtherNames(t *testing.T) {
	b := newFixture(t)
	hosts := hostsRecorder{Jails: b.machine.Driver().Jails, t: t, files: map[string]*os.File{}}
	b.hostsDir = t.TempDir()
	b.wrap = func(d *driver.Driver) { d.Jails = hosts }
	b.start()

	// Without a grace period, one run both removes the jail and creates its successor.
	b.up("db", func(s *apijail.Spec) {
		inDomain("10.0.60.2", "shop")(s)
		s.StopGracePeriod = "0s"
	})

	b.do(b.manager.RecordRecreate(t.Context(), spec("db", inDomain("10.0.60.3", "blog", "store"))))

	for range 3 {
		b.pass(settleTime)

		if err := b.result("db").Err; errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
	}

	b.running("db", true)
	b.equal("its alias", hosts.lookup("db", "store"), "10.0.60.3")
}
