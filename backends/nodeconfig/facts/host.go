package facts

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/tlspu/keel/core/host"
)

const (
	// maxKernel is the maximum size of a one-line file, such as the kernel release, in bytes.
	maxKernel = 4 << 10
	// maxMeminfo is the maximum size of /proc/meminfo in bytes.
	maxMeminfo = 64 << 10

	kernelFile = "/proc/sys/kernel/osrelease"
)

// notGiven is the initial reason why a fact is unknown. It remains for facts that no source provides, such as the Node
// and Cluster facts when there is no API server.
const notGiven = "not provided: add it to the --facts file"

// FromHost returns the facts of the host: operating system and kernel.
func FromHost(files *host.View) Facts {
	f := Empty()
	f.Unavailable["OS"] = f.readRelease(files)
	f.Kernel.Release, f.Unavailable["Kernel"] = readKernel(files)

	for group, why := range f.Unavailable {
		if why == "" {
			delete(f.Unavailable, group)
		}
	}

	return f
}

// Empty returns a Facts in which every fact is unknown. Use it to take the facts from a file, without access to a host.
func Empty() Facts {
	return Facts{
		Unavailable: map[string]string{"Node": notGiven, "OS": notGiven, "Kernel": notGiven, "Cluster": notGiven},
	}
}

// readRelease sets the OS facts from os-release. Variables that the file omits get no default. If the file cannot be
// read, readRelease returns the reason.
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
			f.Unavailable[group.Name+"."+field.Name] = v.Err.Error()
		}

		value.SetString(v.Value)
	})

	return ""
}

// readKernel reads the running kernel's release from the host's /proc. It never falls
// back to Keel's own kernel, because the root may be a mounted disk.
func readKernel(files *host.View) (release, why string) {
	data, err := files.Read(kernelFile, maxKernel)
	if host.IsMissing(err) {
		return "", kernelFile + " not found: is /proc mounted below the root?"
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
