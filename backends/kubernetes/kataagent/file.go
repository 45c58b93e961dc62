package kataagent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/core/host"
)

const (
	// directory is the only host directory that is mounted into the agent's pod.
	directory = "/etc/k0s"
	// name is the drop-in's path below directory. It is deliberately not configurable.
	name = "containerd.d/kata.toml"
	path = katasource.Path
)

// fileState is the observed state of the drop-in.
type fileState struct {
	exists bool
	sum    string // kata.Hash of the content; meaningless for an oversized file
	info   host.Info
}

func readFile(tree *host.Tree) (fileState, error) {
	if links := tree.Symlinks(name); len(links) > 0 {
		return fileState{}, fmt.Errorf("%s%s must not be a symlink: remove it", directory, links[0])
	}

	info, content, err := tree.Load(name, false, katasource.MaxSize)
	switch {
	case host.IsMissing(err):
		return fileState{}, nil
	case err != nil:
		return fileState{}, inDirectory(err)
	case !info.Mode().IsRegular():
		return fileState{}, fmt.Errorf("%s is %s, not a regular file: remove it", path, info.Kind())
	}

	return fileState{exists: true, sum: kata.Hash(content), info: info}, nil
}

// hash returns the hash of the containerd drop-in on disk, for comparison with the desired content.
// It returns nil for a missing file, and a description for a file that is too large.
func (f fileState) hash() any {
	switch {
	case !f.exists:
		return nil
	case f.info.Size() > katasource.MaxSize:
		return fmt.Sprintf("larger than %d bytes", katasource.MaxSize)
	}

	return f.sum
}

// hashOrAbsent returns the file's hash, or kata.Absent if the file does not exist, as in kata.AppliedAnnotation.
func (f fileState) hashOrAbsent() string { return cmp.Or(f.sum, kata.Absent) }

// mode returns the file's permissions as text, such as "0644", or nil if the file does not exist.
// To make unwanted access show up as drift, it appends "with special bits" for setuid and the like,
// and "with an ACL" if there is one and ref names a Secret.
func (f fileState) mode(ref kata.Ref) any {
	if !f.exists {
		return nil
	}

	text := fmt.Sprintf("%04o", f.info.Mode().Perm())
	if f.info.Mode()&(fs.ModeSetuid|fs.ModeSetgid|fs.ModeSticky) != 0 {
		text += " with special bits"
	}
	if f.info.ACL && ref.Kind == kata.Secret {
		text += " with an ACL"
	}

	return text
}

func (f fileState) owner() any {
	if !f.exists {
		return nil
	}
	return fmt.Sprintf("%d:%d", f.info.UID, f.info.GID)
}

// writeFile atomically replaces the drop-in. It creates the temporary file in /etc/k0s, because k0s restarts containerd
// whenever a file appears in containerd.d.
func writeFile(ctx context.Context, tree *host.Tree, want desiredState, uid, gid int) (changed bool, err error) {
	mode := katasource.Perm(want.ref)
	changed, err = tree.Put(ctx, name, bytes.NewReader(want.content), host.Attr{
		Mode:    &mode,
		UID:     &uid,
		GID:     &gid,
		Last:    host.Refuse,
		NoLinks: true,
		Parents: 0o755,
		Temp:    "/",
		Private: want.ref.Kind == kata.Secret,
	})

	return changed, inDirectory(err)
}

// inDirectory prefixes an error from the host.Tree with /etc/k0s, because the paths in such errors are relative to that
// directory. It returns nil for a nil error.
func inDirectory(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", directory, err)
}

var errIgnored = errors.New("k0s ignores the file, because " + directory + "/containerd.toml has no line " +
	"\"# k0s_managed=true\": remove that file, or import " + path + " there, and then restart k0s")

// checkImported returns an error if containerd does not read the drop-in, or if containerd.toml is unreadable. The last
// argument is containerd's major version, or 0 if unknown.
//
// containerd reads the drop-in if k0s manages containerd.toml, or if that file imports the drop-in explicitly. k0s
// manages the file if it is missing or contains the line "# k0s_managed=true". Since k0s 1.36, which ships containerd
// 2, that line must be the first one.
func checkImported(tree *host.Tree, containerd int) error {
	text, err := tree.Read("containerd.toml", katasource.MaxSize)
	if host.IsMissing(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot determine whether k0s imports the file: %w", inDirectory(err))
	}

	lines := strings.Split(string(text), "\n")
	if containerd >= 2 {
		lines = lines[:1]
	}

	if slices.Contains(lines, "# k0s_managed=true") {
		return nil
	}

	var config struct {
		Imports []string `toml:"imports"`
	}

	if toml.Unmarshal(text, &config) != nil || !slices.ContainsFunc(config.Imports, matchesDropIn) {
		return errIgnored
	}

	return nil
}

// matchesDropIn reports whether a pattern from the imports of containerd.toml matches the path of the drop-in.
func matchesDropIn(pattern string) bool {
	if !filepath.IsAbs(pattern) {
		pattern = filepath.Join(directory, pattern)
	}

	matches, _ := filepath.Match(filepath.Clean(pattern), path) // a malformed pattern imports nothing

	return matches
}
