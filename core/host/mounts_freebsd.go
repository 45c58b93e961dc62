package host

import "context"

// mountedNames is empty: FreeBSD cannot mount a single file.
type mountedNames struct{}

func (*mountedNames) forget() {}

func (*mountedNames) stale(context.Context, directory, string) string { return "" }

// ModelessFS returns "": on FreeBSD the file system is not checked.
func (Info) ModelessFS() string { return "" }

// Paths returns the path of a directory without symlinks.
func (v *View) Paths(name string) ([]string, error) {
	path, err := v.Resolve(name)
	return []string{path}, err
}
