package linux

import (
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/apparmor"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
)

// findProgram returns the path of a program. It searches the system directories, and the directories where
// distributions install catatonit. If the program is missing, the error tells the user to install the given package.
func findProgram(name, pkg string) (string, error) {
	dirs := []string{
		"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin",
		"/usr/libexec/catatonit", "/usr/libexec/podman",
	}
	for _, dir := range dirs {
		if _, err := os.Stat(dir + "/" + name); err == nil {
			return dir + "/" + name, nil
		}
	}

	return "", fmt.Errorf("%s is not installed: install the package %s", name, pkg)
}

// Prerequisites returns the preflight checks for a host. It takes the absolute path of the agent's state directory, and
// the subnet from which jails get their addresses. The test command must pass its last two arguments to [RunTestJail],
// and print the error.
func Prerequisites(stateDir string, subnet netip.Prefix, testCommand []string) []driver.Prerequisite {
	all := []driver.Prerequisite{
		{
			Name: "runtime",
			Check: func(ctx context.Context) (string, error) {
				return checkRuntimes(func(runtime string) (string, error) {
					return report.OneLine(new(runtimeFinder).checkAge(ctx, runtime)), nil
				})
			},
		},
		{Name: "catatonit", Check: checkInit},
		{
			Name: "setsid",
			Check: func(context.Context) (string, error) {
				_, err := findProgram("setsid", "util-linux")
				return report.OneLine(err), nil
			},
		},
		{
			Name:     "cgroups",
			Optional: true, // the test jail finds out whether jails start
			Check: func(context.Context) (string, error) {
				return detectCgroups().unenforced().String(), nil
			},
		},
		{
			Name: "test jail",
			Check: func(ctx context.Context) (string, error) {
				s := &system{Options: Options{RunDir: RunDir, TestCommand: testCommand}, cgroups: detectCgroups()}

				return checkRuntimes(func(runtime string) (string, error) { return s.checkTestJail(ctx, stateDir, runtime) })
			},
		},
		{
			Name:     "snapshots",
			Optional: true,
			Check: func(context.Context) (string, error) {
				if volumefs.HasReflinks(rootfs.ExistingPart(stateDir + "/data")) {
					return "", nil
				}

				return driver.SnapshotWarning, nil
			},
		},
		{
			Name: "firewall",
			Check: func(ctx context.Context) (string, error) {
				return checkFirewall(ctx, subnet)
			},
		},
		{
			Name:     "user namespaces",
			Optional: true,
			Check: func(ctx context.Context) (string, error) {
				return "", userns.Probe(ctx, rootfs.ExistingPart(stateDir))
			},
		},
	}

	if _, explanation, _ := apparmor.Applies(); explanation != "" { // the test jail reports an error
		all = append(all, driver.Prerequisite{
			Name:     "AppArmor",
			Optional: true,
			Check:    func(context.Context) (string, error) { return explanation, nil },
		})
	}

	return all
}

func checkInit(context.Context) (string, error) {
	path, err := findProgram("catatonit", "catatonit")
	if err != nil {
		return err.Error(), nil
	}

	file, err := elf.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close() //nolint:errcheck // read-only

	if file.Section(".interp") != nil {
		return "install a statically linked catatonit, because catatonit runs inside the jails' images", nil
	}

	return "", nil
}

// checkFirewall sends test packets through the host's other firewalls, such as ufw. If they would block jails, it
// returns what the operator must do.
func checkFirewall(ctx context.Context, subnet netip.Prefix) (remedy string, err error) {
	if err := os.MkdirAll(RunDir, 0o700); err != nil {
		return "", err
	}

	run := command.Exec{}
	own := newFirewall(RunDir, run)
	others := readOtherFirewalls(ctx, run)

	// Add the exemption from Docker's policy now, as the agent will later. Otherwise Docker's policy would drop the
	// probes, and they could not show whether a second firewall blocks jails.
	if others.needsDockerExemption() {
		if err := others.change(ctx, run, dockerExemption); err != nil {
			return "", err
		}
	}

	found, probeErr := own.Preflight(ctx, subnet)
	config, err := own.Config()

	// Remove the exemption again if no agent uses it. It was then added by this run, or by an earlier run that was
	// killed.
	isExempt := others.needsDockerExemption() || others.hasDockerExemption()
	if isExempt && err == nil && len(config.Bridges) == 0 {
		const noChain = "*filter\n-F KEEL-FORWARD\n-X KEEL-FORWARD\nCOMMIT\n"

		err = others.change(context.WithoutCancel(ctx), run, noDockerExemption+noChain)
	}

	effect := effectOf(found, len(config.Policy.Jails))
	if err := errors.Join(probeErr, err); err != nil || effect == "" {
		return "", err
	}

	return effect + ": " + others.remedy(found, config), nil
}
