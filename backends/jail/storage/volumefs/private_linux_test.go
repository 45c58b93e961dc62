package volumefs

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestOpenPrivate_refusesWhatWasPutInItsPlace(t *testing.T) {
	dir := t.TempDir()
	check(t, os.Mkdir(dir+"/open", 0o755), os.Mkdir(dir+"/own", 0o700), os.Symlink("own", dir+"/link"))

	if os.Geteuid() == 0 {
		check(t, os.Mkdir(dir+"/foreign", 0o700), os.Chown(dir+"/foreign", 1, 1))
	}

	for _, name := range []string{"open", "link", "foreign"} {
		if _, err := openPrivate(dir + "/" + name); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

func TestOpenPrivate_refusesEveryPermissionOfOthers(t *testing.T) {
	dir := t.TempDir()

	for _, mode := range []os.FileMode{0o740, 0o720, 0o710, 0o704, 0o702, 0o701} {
		check(t, os.Chmod(dir, mode))

		if _, err := openPrivate(dir); !strings.Contains(fmt.Sprint(err), "other users have access") {
			t.Errorf("%v: got %v", mode, err)
		}
	}
}

func TestIsPortable(t *testing.T) {
	for name, want := range map[string]bool{
		"user.a":              true,
		"security.capability": true,
		"security.selinux":    false,
		"system.nfs4_acl":     false,
		"trusted.user.a":      false,
	} {
		if got := isPortable(name); got != want {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
