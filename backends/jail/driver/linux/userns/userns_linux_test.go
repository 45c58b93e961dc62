package userns

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

func TestPool_givesEachJailItsOwnIDs(t *testing.T) {
	dir := t.TempDir()
	pool := Pool{Dir: dir + "/pool", Delegated: []string{dir + "/subuid", dir + "/missing"}}
	must.NoError(t, os.WriteFile(dir+"/subuid", fmt.Appendf(nil, "alice:%d:%d\n", firstRange+Size, Size), 0o600))

	claim := func(jail string, index Range) {
		t.Helper()

		if got, err := pool.Claim(jail); got != firstRange+index*Size || err != nil {
			t.Errorf("%s got %d, %v, want range %d", jail, got, err, index)
		}
	}

	claim("a", 0)
	claim("b", 2)
	must.NoError(t, pool.Release("b"))
	claim("c", 2)

	must.NoError(t, os.WriteFile(dir+"/all", []byte("root:1:4000000000\n"), 0o600))

	for _, file := range []string{dir + "/all", dir} {
		if got, err := (Pool{Dir: pool.Dir, Delegated: []string{file}}).Claim("d"); err == nil {
			t.Errorf("got %d despite %s", got, file)
		}
	}
}

func TestRange_check(t *testing.T) {
	must.NoError(t, errors.Join(firstRange.Check(0, Size-1), Range(0).Check(Size)))

	if firstRange.Check(0, Size) == nil {
		t.Error("the root of the next jail was accepted")
	}
}

func TestPool_exposesARootToItsJailOnly(t *testing.T) {
	parts.Need(t, "root")

	pool := Pool{Dir: t.TempDir()}
	root := t.TempDir()
	must.NoError(t, os.WriteFile(root+"/file", nil, 0o600))

	r, err := pool.Claim("a")
	must.NoError(t, err)

	var parent unix.Stat_t

	must.NoError(t, inOwnMountNamespace(func() error {
		return errors.Join(pool.Expose(r, root), unix.Stat(pool.dir(r), &parent), pool.Release("a"), os.Remove(root+"/file"))
	}))

	if parent.Mode&0o777 != 0o710 || parent.Uid != 0 || Range(parent.Gid) != r {
		t.Errorf("its parent has the mode %o and the owner %d:%d", parent.Mode, parent.Uid, parent.Gid)
	}
}

func TestProbe_refusesAFileSystemWithoutIdmappedMounts(t *testing.T) {
	if Probe(t.Context(), "/proc") == nil {
		t.Error("got no error")
	}
}

func TestClaim_sharesNoIDWithAnyDelegation(t *testing.T) {
	dir := t.TempDir()
	pool := Pool{Dir: dir + "/pool", Delegated: []string{dir + "/subuid", dir + "/subgid"}}
	must.NoError(t, os.WriteFile(dir+"/subuid", fmt.Appendf(nil, "a:1:1\nb:%d:2\n", firstRange-1), 0o600))
	must.NoError(t, os.WriteFile(dir+"/subgid", fmt.Appendf(nil, "c:%d:1\n", firstRange+2*Size-1), 0o600))

	if got, err := pool.Claim("a"); got != firstRange+2*Size {
		t.Errorf("got %d, %v, want the third range", got, err)
	}

	if info, err := os.Stat(pool.Dir); err != nil || info.Mode().Perm() != 0o711 {
		t.Errorf("got %v, %v", info, err)
	}
}
