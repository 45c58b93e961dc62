package linux

import (
	"context"
	"debug/elf"
	"fmt"
	"net/netip"
	"os"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
)

// findProgram searches the system directories, and those where distributions put catatonit.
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

// Prerequisites returns the checks for a host whose agent keeps its state in stateDir, an absolute path, and
// gives jails addresses in subnet. testCommand passes its last argument to [RunTestJail], and prints the error.
func Prerequisites(stateDir string, subnet netip.Prefix, testCommand []string) []driver.Prerequisite {
	return []driver.Prerequisite{
		{
			Name: "runtime",
			Check: func(ctx context.Context) (string, error) {
				_, err := new(runtimeFinder).find(ctx)
				return report.OneLine(err), nil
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
			Name: "cgroups",
			Check: func(context.Context) (string, error) {
				return detectCgroups().missing, nil
			},
		},
		{
			Name: "test jail",
			Check: func(ctx context.Context) (string, error) {
				return checkTestJail(ctx, stateDir, testCommand)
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
		return "install a statically linked catatonit, because it runs inside the images", nil
	}

	return "", nil
}

// checkFirewall sends probes through the other firewalls of the host.
func checkFirewall(ctx context.Context, subnet netip.Prefix) (remedy string, err error) {
	if err := os.MkdirAll(RunDir, 0o700); err != nil {
		return "", err
	}

	own := firewall.New(RunDir)

	blocked, err := own.Preflight(ctx, subnet)
	if err != nil {
		return "", err
	}

	config, err := own.Config()
	effect := effectOf(blocked, len(config.Policy.Jails))
	if err != nil || effect == "" {
		return "", err
	}

	others := readOtherFirewalls(ctx, command.Exec{})
	if others.needsDockerExemption() {
		return "", nil // the agent adds that, and then probes again
	}

	return effect + ": " + others.remedy(blocked, config), nil
}
