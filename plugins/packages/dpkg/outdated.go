package dpkg

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// findOutdated is a script that prints the cgroups of the processes that have mapped a replaced program or library.
const findOutdated = `for maps in $(grep -lsE ' /(usr|opt|lib[^/]*|s?bin)/.* \(deleted\)$' /proc/[0-9]*/maps); do
	cat "${maps%maps}cgroup" || true
done`

var (
	needrestartService = regexp.MustCompile(`(?m)^NEEDRESTART-SVC: (\S+)`)
	cgroupService      = regexp.MustCompile(`(?m):/system\.slice/(?:[^/\n]+\.slice/)*([^/\n]+\.service)`)
)

// OutdatedServices returns the sorted names of the services that still use files which an upgrade has replaced. It asks
// needrestart(1) if the host has it, because that program also understands interpreters.
func (r Reader) OutdatedServices(ctx context.Context) (units []string, _ error) {
	service := needrestartService

	out, err := r.query(ctx, "needrestart", "-b", "-l", "-r", "l")
	if errors.Is(err, fs.ErrNotExist) {
		service = cgroupService
		out, err = r.query(ctx, "sh", "-c", findOutdated)
	}

	for _, m := range service.FindAllStringSubmatch(out, -1) {
		units = append(units, m[1])
	}

	slices.Sort(units)

	return slices.Compact(units), err
}

// findNewKernels is a script that prints the kernels that were installed after the boot.
const findNewKernels = `export TZ=UTC
find /boot -maxdepth 1 -name 'vmlinu[xz]-*' -newerct "$(systemctl show --value -p UserspaceTimestamp | grep . || echo now)"`

// HasNewKernel reports whether a kernel is known to have been installed since the boot.
func (r Reader) HasNewKernel(ctx context.Context) bool {
	out, _ := r.query(ctx, "sh", "-c", findNewKernels)
	return out != ""
}
