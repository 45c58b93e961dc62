package host

import "context"

// staleBindMounts returns "": FreeBSD cannot mount a single file.
func staleBindMounts(context.Context, directory, string) string { return "" }

// ModelessFS returns "": on FreeBSD the file system is not checked.
func (Info) ModelessFS() string { return "" }

// Paths returns the path of a directory without symlinks.
func (v *View) Paths(name string) ([]string, error) {
	path, err := v.Resolve(name)
	return []string{path}, err
}
