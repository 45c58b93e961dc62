package linux

import (
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/userns"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// findProgram searches the system directories, and those where distributions put catatonit.
func findProgram(name, pkg string) (string, error) {
	dirs := []string{
		"/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin",
		"/usr/libexec/catatonit",
	}
	for _, dir := range dirs {
		if _, err := os.Stat(dir + "/" + name); err == nil {
			return dir + "/" + name, nil
		}
	}

	return "", fmt.Errorf("%s is not installed: install the package %s", name, pkg)
}

// Prerequisites returns the checks for a host whose agent keeps its state in stateDir.
func Prerequisites(stateDir string) []driver.Prerequisite {
	program := func(name, pkg string) driver.Prerequisite {
		return driver.Prerequisite{
			Name: name,
			Check: func(context.Context) (string, error) {
				_, err := findProgram(name, pkg)
				return report.OneLine(err), nil
			},
		}
	}

	return []driver.Prerequisite{
		program("runc", "runc"),
		{Name: "catatonit", Check: checkInit},
		program("setsid", "util-linux"),
		{
			Name: "kernel",
			Check: func(context.Context) (string, error) {
				if errors.Is(unix.MountSetattr(-1, "", 0, &unix.MountAttr{}), unix.ENOSYS) {
					return "install Linux 5.12 or later", nil
				}
				return "", nil
			},
		},
		{
			Name: "cgroups",
			Check: func(context.Context) (string, error) {
				return detectCgroups().missing, nil
			},
		},
		{
			Name: "state directory",
			Check: func(context.Context) (string, error) {
				return checkFileSystem(stateDir)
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
		{Name: "firewall", Check: checkFirewall},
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

func checkFileSystem(dir string) (string, error) {
	_, err := os.Stat(dir)
	if host.IsMissing(err) && dir != filepath.Dir(dir) {
		return checkFileSystem(filepath.Dir(dir))
	}
	if err != nil {
		return "", err
	}

	if hasType(dir, unix.OVERLAYFS_SUPER_MAGIC) || hasType(dir, unix.NFS_SUPER_MAGIC) {
		return "put --state-dir on a local file system such as ext4 or XFS, which overlayfs needs", nil
	}

	return "", nil
}

// checkFirewall looks for another table that drops forwarded packets, as Docker's and ufw's do.
// Keel's own table cannot override that.
func checkFirewall(context.Context) (string, error) {
	forward := forwardHook()

	chain, neighbours, err := forward.droppingChain()
	if chain == nil {
		return "", err
	}

	other := forward.describeChain(chain, neighbours)
	if other.isDockers {
		return "", nil // see passDocker
	}

	return "", errors.New(other.explanation)
}
