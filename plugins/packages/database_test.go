package packages

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func printing(t *testing.T, out string) handler.Request {
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return []byte(out), nil })
	root := t.TempDir()
	contract.Files(pkgProgram, "")(t, root)

	return contract.Call(t, root, run, nil).Request
}

func TestInstalled_aDamagedDatabaseIsNotAnAbsentPackage(t *testing.T) {
	for _, tt := range []struct {
		manager              Manager
		intact, damage, want string
	}{
		{Pkg(), "a 1 0 0\n", "b 1\n", "unexpected pkg output"},
		{Zypper(), "rpm\tnoarch\t1\t1-1\n", "error: bad header\n", "cannot read all packages"},
	} {
		if _, err := tt.manager.Installed(t.Context(), printing(t, tt.intact), "b"); err != nil {
			t.Errorf("%T, intact: %v", tt.manager, err)
		}

		_, err := tt.manager.Installed(t.Context(), printing(t, tt.intact+tt.damage), "b")
		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%T: got %v, want %q", tt.manager, err, tt.want)
		}
	}
}

func TestPkg_Owned_sparesTheFilesOfPackages(t *testing.T) {
	req := printing(t, "/etc/a was installed by package a-1\n/a was not found in the database\n")
	if got, err := Pkg().Owned(t.Context(), req, []string{"/etc/a", "/a"}); err != nil || !slices.Equal(got, []string{"/etc/a"}) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestUnfinishedVersion_aCorruptRecordIsNotAFinishedInstallation(t *testing.T) {
	root := t.TempDir()
	contract.Files(attempts+"corrupt", "{")(t, root)

	for name, fails := range map[string]bool{"missing": false, "corrupt": true} {
		if _, err := unfinishedVersion(contract.View(t, root), name); (err != nil) != fails {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
