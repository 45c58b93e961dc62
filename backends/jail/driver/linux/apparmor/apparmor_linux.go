package apparmor

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"

	moby "github.com/moby/profiles/apparmor"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

const (
	profile = "keel-default"

	enabledFile = "/sys/module/apparmor/parameters/enabled"
	kernelDir   = "/sys/kernel/security/apparmor"
	// disableFile turns the profile off if it exists. Its location follows AppArmor's convention for disabling a
	// profile.
	disableFile = "/etc/apparmor.d/disable/" + profile

	optOut = "to run jails without a profile, run install -D -m 644 /dev/null " + disableFile
)

// Applies reports whether jails run under Keel's AppArmor profile. If they do not although the kernel has AppArmor
// enabled, it also returns an explanation.
func Applies() (applies bool, explanation string, err error) {
	enabled, err := os.ReadFile(enabledFile)
	if err != nil && !host.IsMissing(err) {
		return false, "", err
	}

	if !bytes.HasPrefix(enabled, []byte("Y")) {
		return false, "", nil
	}

	if _, err := os.Lstat(disableFile); err == nil {
		return false, "jails run without an AppArmor profile, because " + disableFile + " exists", nil
	}

	// Without securityfs, runc and crun would refuse to apply a profile.
	if _, err := os.Stat(kernelDir); host.IsMissing(err) {
		return false, "jails run without an AppArmor profile, because securityfs is not mounted at /sys/kernel/security",
			nil
	}

	return true, "", nil
}

// EnsureProfile returns the name of the profile for a new process in a jail, or "" if no profile applies. It loads the
// profile if the kernel does not have it, for example after a reboot or aa-teardown.
func EnsureProfile() (string, error) {
	applies, _, err := Applies()
	if err == nil && !applies {
		return "", nil
	}

	if err == nil {
		err = load()
	}

	if err != nil {
		return "", fmt.Errorf("cannot load the AppArmor profile %s: %w; %s", profile, err, optOut)
	}

	return profile, nil
}

func load() error {
	if isLoaded, err := moby.IsLoaded(profile); isLoaded || err != nil {
		return err
	}

	switch err := moby.InstallDefault(profile); {
	case err == nil:
		return nil
	case strings.Contains(err.Error(), "executable file not found"): // the library does not wrap its errors
		return errors.New("apparmor_parser is not in PATH: install the package apparmor")
	default:
		return errors.New(report.OneLine(err))
	}
}
