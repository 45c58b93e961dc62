package revert

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/host"
)

const fstab = "/etc/fstab"

func TestDecide_restoresNoFstabEntryThatOthersCanRedirect(t *testing.T) {
	const other = "tmpfs /shop/other tmpfs rw 0 0\n" // unsafe too, but not a part of the change

	for entry, isSafe := range map[string]bool{
		"tmpfs /shop/m tmpfs mode=1777 0 0":        false,
		"tmpfs\t/shop/m\ttmpfs":                    false,
		`tmpfs /my\040shop/m tmpfs rw`:             false,
		"/shop/swap none swap sw":                  false,
		"/shop/m /data none bind":                  false,
		"x /data overlay lowerdir=/usr:/shop/m":    false,
		"# tmpfs /shop/m tmpfs rw":                 true,
		"tmpfs  /shop/other  tmpfs  rw":            true,
		"LABEL=shop /shop ext4 defaults 0 2":       true,
		"UUID=1 none swap sw":                      true,
		"//nas/shop /mnt/nas cifs credentials=/cr": true,
	} {
		f := newFixture(t)
		f.shared = true
		f.Write(fstab, other+entry+"\n")
		f.Must(f.Put(f, fstab, other))

		for _, dir := range []string{"/shop", "/my shop"} {
			f.Write(dir+"/x", "")
			f.Must(os.Chmod(f.Root+dir, 0o777))
		}

		records, err := f.log.Records()
		f.Must(err)

		edit := &Edit{Path: fstab, Before: []byte(other + entry + "\n"), After: []byte(other)}

		for _, c := range []Change{{Record: records[0]}, {Edit: edit}} {
			for _, mode := range []Mode{KeepLater, Overwrite, Rollback, Prune} {
				d, err := Decide(mode, host.NewDraft(&f.Tree.View), c)

				isRefused := d.Verb == Keep && strings.Contains(d.Reason, "any user can replace files in")
				if err != nil || d.Acts() != isSafe || isRefused == isSafe {
					t.Errorf("%q, mode %d: got %q, %q, %v", entry, mode, d.Verb, d.Reason, err)
				}
			}
		}
	}
}

func TestPlan_revertsTheOtherEntriesOfFstab(t *testing.T) {
	const (
		safe    = "a /data ext4 rw\n"
		removed = "b /shop/removed ext4 rw\n"
		added   = "c /shop/added ext4 rw\n"
	)

	for _, mode := range []Mode{KeepLater, Overwrite, Rollback} {
		f := newFixture(t)
		f.shared = true
		f.Write("/shop/x", "")
		f.Write(fstab, safe+removed)
		f.Must(f.Put(f, fstab, "# "+safe+removed))
		f.Must(f.Put(f, fstab, "# "+safe+"# "+removed))
		f.Must(f.Put(f, fstab, "# "+safe+"# "+removed+added))
		f.Must(os.Chmod(f.Root+"/shop", 0o777))

		f.ExpectError(f.revert(Options{Mode: mode}), "cannot safely use /shop/removed")
		f.Expect(fstab, safe+"# "+removed)

		f.Must(os.Chmod(f.Root+"/shop", 0o755))
		f.Must(f.revert(Options{Mode: mode}))
		f.Expect(fstab, safe+removed)
	}
}
