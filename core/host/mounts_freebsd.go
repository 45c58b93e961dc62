package host

import "context"

// mountedNames does nothing on FreeBSD, where Keel does not look for mounts of single files.
type mountedNames struct{}

func (*mountedNames) forget() {}

func (*mountedNames) stale(context.Context, directory, string) string { return "" }

// ModelessFS returns "": on FreeBSD the file system is not checked.
func (Info) ModelessFS() string { return "" }

// Paths returns the path of a directory without symlinks, as the only element. On FreeBSD it does not look for other
// mounts of the directory.
func (v *View) Paths(name string) ([]string, error) {
	path, err := v.Resolve(name)
	return []string{path}, err
}
