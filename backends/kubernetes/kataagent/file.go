package kataagent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/host"
)

const (
	// directory is the only one of the host that the agent sees. containerd of k0s reads
	// the files below it.
	directory = "/etc/k0s"
	// name is the file in directory. Nothing can change it.
	name = "containerd.d/kata.toml"
	path = directory + "/" + name
	// maxContent is the maximum size of the file in bytes.
	maxContent = 256 << 10
	// maxSigns is the maximum number of characters that nest or assign values. Parsers,
	// also that of containerd, run out of stack or time with many more.
	maxSigns = 10_000
)

// A file is the state of the file on the host.
type file struct {
	there bool
	sum   string // kata.Hash of its content, or of nothing if it is too large
	info  host.Info
}

func readFile(tree *host.Tree) (file, error) {
	if links := tree.Symlinks(name); len(links) > 0 {
		return file{}, fmt.Errorf("%s%s is a symlink, which is not allowed here: remove it", directory, links[0])
	}
	info, content, err := tree.Load(name, false, maxContent)
	switch {
	case host.IsMissing(err):
		return file{}, nil
	case err != nil:
		return file{}, inDirectory(err)
	case !info.Mode().IsRegular():
		return file{}, fmt.Errorf("%s is %s, not a regular file: remove it", path, info.Kind())
	}
	return file{there: true, sum: kata.Hash(content), info: info}, nil
}

// hash returns the observed value of contentLeaf.
func (f file) hash() any {
	switch {
	case !f.there:
		return nil
	case f.info.Size() > maxContent:
		return fmt.Sprintf("larger than %d bytes", maxContent)
	}
	return f.sum
}

// mode returns the observed permissions. An ACL counts for a Secret.
func (f file) mode(ref kata.Ref) any {
	if !f.there {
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

func (f file) owner() any {
	if !f.there {
		return nil
	}
	return fmt.Sprintf("%d:%d", f.info.UID, f.info.GID)
}

// perm returns the permissions of the file: only root reads what comes from a Secret.
func perm(ref kata.Ref) fs.FileMode {
	if ref.Kind == kata.Secret {
		return 0o600
	}
	return 0o644
}

// writeFile replaces the file. k0s restarts containerd for each new name in its directory,
// so the temporary file is above it.
func writeFile(ctx context.Context, tree *host.Tree, w want, uid, gid int) (changed bool, err error) {
	mode := perm(w.ref)
	changed, err = tree.Put(ctx, name, bytes.NewReader(w.content), host.Attr{
		Mode: &mode, UID: &uid, GID: &gid, Last: host.Refuse, NoLinks: true, Parents: 0o755, Temp: "/", Private: w.ref.Kind == kata.Secret,
	})
	return changed, inDirectory(err)
}

// inDirectory adds the directory to an error of its Tree.
func inDirectory(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", directory, err)
}

// valid returns an error if containerd could not read a content. It never quotes the
// content, which may be that of a Secret.
func valid(content []byte) error {
	switch {
	case len(content) > maxContent:
		return fmt.Errorf("has %d bytes, want at most %d", len(content), maxContent)
	case signs(content) > maxSigns:
		return fmt.Errorf("has more than %d of the characters [ { . = together", maxSigns)
	}
	err := toml.Unmarshal(content, new(map[string]any))
	if at := (*toml.DecodeError)(nil); errors.As(err, &at) {
		line, column := at.Position()
		return fmt.Errorf("is not valid TOML at line %d, column %d", line, column)
	}
	if err != nil {
		return errors.New("is not valid TOML: look for a key or table that is there twice")
	}
	return nil
}

func signs(content []byte) (n int) {
	for _, c := range content {
		if strings.IndexByte("[{.=", c) >= 0 {
			n++
		}
	}
	return n
}

// ignored reports whether k0s leaves containerd's configuration to the operator. Then it
// does not import the file. k0s writes the line, and creates a missing file.
func ignored(tree *host.Tree) (bool, error) {
	text, err := tree.Read("containerd.toml", maxContent)
	if host.IsMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, inDirectory(err)
	}
	return !slices.Contains(strings.Split(string(text), "\n"), "# k0s_managed=true"), nil
}
