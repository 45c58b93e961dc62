package facts

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/tlspu/keel/core/host"
)

const (
	// maxKernel is the maximum size of a kernel release in bytes.
	maxKernel = 4 << 10
	// maxMeminfo is the maximum size of /proc/meminfo in bytes.
	maxMeminfo = 64 << 10

	kernelFile = "/proc/sys/kernel/osrelease"
)

// notGiven is the reason why a fact of the API server is unknown without one.
const notGiven = "not provided: write it into the file of --facts"

// FromHost returns the facts of the host: operating system and kernel.
func FromHost(files *host.View) Facts {
	f := Given()
	f.Unread["OS"] = f.readRelease(files)
	f.Kernel.Release, f.Unread["Kernel"] = readKernel(files)
	for group, why := range f.Unread {
		if why == "" {
			delete(f.Unread, group)
		}
	}
	return f
}

// Given returns facts that are all unknown, to be filled from a file without access to
// a machine.
func Given() Facts {
	return Facts{Unread: map[string]string{"Node": notGiven, "OS": notGiven, "Kernel": notGiven, "Cluster": notGiven}}
}

// readRelease sets the facts from os-release, without defaults for variables that are
// not set. why is set if all of them are unknown.
func (f *Facts) readRelease(files *host.View) (why string) {
	variables, err := files.Release()
	if err != nil {
		return err.Error()
	}
	each(f, func(group, field reflect.StructField, value reflect.Value) {
		name, ok := field.Tag.Lookup("release")
		if !ok {
			return
		}
		v := variables[name]
		if v.Err != nil {
			f.Unread[group.Name+"."+field.Name] = v.Err.Error()
		}
		value.SetString(v.Value)
	})
	return ""
}

// readKernel reads the release of the running kernel. Without /proc, as on the disk of
// another machine, it is unknown: the kernel below Keel may be another.
func readKernel(files *host.View) (release, why string) {
	data, err := files.Read(kernelFile, maxKernel)
	if host.IsMissing(err) {
		return "", kernelFile + " is not there: is /proc mounted below the root?"
	}
	if err != nil {
		return "", err.Error()
	}
	release = strings.TrimSuffix(string(data), "\n")
	if err := host.ValidateLine(release); err != nil {
		return "", fmt.Sprintf("%s: %v", kernelFile, err)
	}
	return release, ""
}
