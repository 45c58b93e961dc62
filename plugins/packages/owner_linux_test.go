package packages

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/contract"
)

// The real package managers know their files, also by the path that a symlink gives them.
func TestUnowned_inARoot(t *testing.T) {
	files := map[string]string{
		"apt": "/usr/lib/systemd/systemd", "dnf": "/usr/share/rpm/version", "zypper": "/usr/share/rpm/version", "pacman": "/usr/share/pacman/version",
	}
	for _, r := range inARoot() {
		t.Run(r.name, func(t *testing.T) {
			root, run := r.boot(t)
			shell(t, run, r.packages, "")
			put(t, root, map[string]string{"/etc/mine": "", "/etc/m[i]ne*": ""})
			l := contract.Call(t, root, run, nil).Request
			got, err := with(managers()).Unowned(t.Context(), l, []string{"/etc/m[i]ne*", files[r.name], "/etc/mine"})
			if diff := cmp.Diff([]string{"/etc/m[i]ne*", "/etc/mine"}, got); diff != "" || err != nil {
				t.Errorf("error %v, unowned (-want +got):\n%s", err, diff)
			}
			if got, err := with(managers()).Unowned(t.Context(), l, []string{files[r.name]}); len(got) > 0 || err != nil {
				t.Errorf("of one that is owned: %v, %v", got, err)
			}
			var many []string
			for i := range 99 {
				many = append(many, fmt.Sprintf("/usr/share/%064d", i))
				put(t, root, map[string]string{many[i]: ""})
			}
			if got, err := with(managers()).Unowned(t.Context(), l, many); len(got) != len(many) || err != nil {
				t.Errorf("%d of %d files belong to no package, error %v", len(got), len(many), err)
			}
			put(t, root, map[string]string{r.database: "broken"})
			l = contract.Call(t, root, run, nil).Request
			if got, err := with(managers()).Unowned(t.Context(), l, []string{"/etc/mine"}); err == nil {
				t.Errorf("with a broken database %v belong to no package, want an error", got)
			}
		})
	}
}
