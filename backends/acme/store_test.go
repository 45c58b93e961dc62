package acme

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/statetest"
)

// The keys in the checked-in directories were made for them, and protect nothing.
func TestCheckedInStates_loseNothing(t *testing.T) {
	statetest.CheckFiles[state](t, stateFormat(), "testdata/state-*/site.json")

	for _, dir := range must.Get(filepath.Glob("testdata/state-*")) {
		copied := setup{Dir: t.TempDir(), Directory: "https://ca.example.test/directory"}
		must.Do(os.CopyFS(copied.Dir, os.DirFS(dir)))

		c := &certificate{Manager: copied.manager(t, nil), name: "site"}
		c.Hosts = []string{"example.com"}
		must.Do(c.load())
		if !c.current() || len(c.state.Records) != 1 {
			t.Errorf("%s: current: %t, state: %+v", dir, c.current(), c.state)
		}

		must.Get(c.accountKey(t.Context(), "ops@example.com"))
		if keys := must.Get(filepath.Glob(copied.Dir + "/*.key")); len(keys) != 1 {
			t.Errorf("%s: the account was not found again: %v", dir, keys)
		}
	}
}

func TestNewerState_isRefusedAndUntouched(t *testing.T) {
	t.Parallel()

	const newer = `{"formatVersion":999,"records":{}}`

	f := newFixture(t)
	f.expect(0, 1, "")
	must.Do(os.WriteFile(f.Dir+"/site.json", []byte(newer), 0o600))

	// The certificate would be renewed, or once it is unwanted and has expired, removed.
	f.Skew = 91 * day
	for _, f.Hosts = range [][]string{f.Hosts, nil} {
		status := f.pass(t, func() { t.Error("the CA or the DNS provider was called") })
		if status.Pair == nil || !strings.Contains(status.LastError, "was written by a newer Keel") {
			t.Errorf("got %+v", status)
		}
	}

	must.Get(os.Stat(f.Dir + "/site.pem"))
	if got := string(must.Get(os.ReadFile(f.Dir + "/site.json"))); got != newer {
		t.Errorf("the file is now %s", got)
	}
}

func TestAccountKey_isPrivateAndNeverReplaced(t *testing.T) {
	s := setup{Dir: t.TempDir()}
	m := s.manager(t, nil)

	must.Get(m.accountKey(t.Context(), "ops@example.com"))

	file := must.Get(filepath.Glob(s.Dir + "/*.key"))[0]
	if mode := must.Get(os.Stat(file)).Mode(); mode != 0o600 {
		t.Errorf("the key has mode %v", mode)
	}

	for _, content := range []string{"", "damaged", strings.Repeat("x", maxFile+1)} {
		must.Do(os.WriteFile(file, []byte(content), 0o600))

		if _, err := m.accountKey(t.Context(), "ops@example.com"); err == nil || string(must.Get(os.ReadFile(file))) != content {
			t.Errorf("a key of %d bytes is replaced: %v", len(content), err)
		}
	}
}
