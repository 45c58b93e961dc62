package handler

import (
	"strings"

	"github.com/tlspu/keel/core/statefile"
)

// A Kind is the type of object that a Claim names, such as "file" or "package". Handlers may add their own kinds, such
// as "port". A kind is one lower-case word. It appears in messages, and must not change after a release.
type Kind string

// The Kinds that have a special meaning outside their own handler. A path in a Claim is either
// absolute, or starts at a user's home directory, as in "~deploy/.ssh".
const (
	// KindPath claims a path itself. If the path is a symlink, the claim is for the symlink.
	KindPath Kind = "path"
	// KindFile claims the file that a path leads to after following symlinks.
	KindFile Kind = "file"
	// KindShared is a non-exclusive claim on both a path and the file that it leads to. It is compatible with other
	// shared claims, but conflicts with KindPath and KindFile.
	KindShared Kind = "shared"
	// KindArchive claims a set of files in the directory In. It conflicts with no other claim, and only protects the
	// files from a purge. Name is the path of the manifest that lists them, in ManifestFormat. As long as the manifest
	// cannot be read, all files in the directory are protected. An archive that replaces another archive in the same
	// directory is treated as a later version of it.
	KindArchive Kind = "archive"
	// KindPackage is a package of the operating system.
	KindPackage Kind = "package"
	// KindUnit is a unit of the init system, by its full name.
	KindUnit Kind = "unit"
	// KindSysctl is a parameter of the kernel.
	KindSysctl Kind = "sysctl"
	// KindMembership is a user's membership of a group. Its name has the form "of ann in sudo".
	KindMembership Kind = "membership"
	// KindKeys is the set of SSH keys of a user. Its name has the form "of ann".
	KindKeys Kind = "keys"
)

// PackageUnit is the transient systemd unit that runs all package changes. It lets a change continue if Keel exits, and
// prevents two changes from overlapping.
const PackageUnit = "keel-packages"

// A Claim names an object that a resource manages, such as the file /etc/motd or the package curl. Two resources with
// the same claim conflict, unless they declare the same state. Claims are shown and stored, so they hold no secrets.
type Claim struct {
	Kind Kind `json:"kind"`
	// Name identifies the object among those of its kind. While the name is not known yet, Name is empty or contains a
	// template.
	Name string `json:"name"`
	// In is the path of the file that contains the object, if the object is a part such as a line. Otherwise In is
	// empty. A part can conflict only with parts of the same file.
	In string `json:"in,omitempty"`
}

// Path returns a Claim which says that a resource alone manages the path itself. A symlink at that path is not
// followed.
func Path(name string) Claim { return Claim{Kind: KindPath, Name: name} }

// File returns a Claim which says that a resource alone manages the file that a path leads to, after following
// symlinks.
func File(name string) Claim { return Claim{Kind: KindFile, Name: name} }

// Shared returns a Claim which says that a resource edits a file that other resources may edit too. It conflicts only
// with a resource that manages the whole path or file.
func Shared(name string) Claim { return Claim{Kind: KindShared, Name: name} }

// Part returns a Claim which says that a resource manages one piece of file, such as a key or a
// line. If file is empty because it is not known yet, the result has only its Kind set.
func Part(file string, kind Kind, name string) Claim {
	if file == "" {
		return Claim{Kind: kind}
	}

	return Claim{Kind: kind, Name: name, In: file}
}

// IsZero reports whether c claims nothing.
func (c Claim) IsZero() bool { return c == Claim{} }

// IsFile reports whether the claim is for a whole file or directory, whose path is Name.
func (c Claim) IsFile() bool { return c.Kind == KindPath || c.Kind == KindFile || c.Kind == KindShared }

// IsPart reports whether the claim is for a part of a file, such as a line or a key.
func (c Claim) IsPart() bool { return c.In != "" }

// Location returns the path of the claimed file, or of the file that contains the claimed part. It returns "" for an
// object without a path.
func (c Claim) Location() string {
	if c.IsFile() {
		return c.Name
	}

	return c.In
}

// Short formats the claim for a message, such as "/etc/motd", "package curl" or "key a.b". It does not name the file
// that contains a part.
func (c Claim) Short() string {
	if c.IsFile() {
		return c.Name
	}

	return string(c.Kind) + " " + c.Name
}

// String is like Short, but also names the file that contains a part: "key a.b in /etc/c.toml".
func (c Claim) String() string {
	switch {
	case c.Kind == KindArchive:
		return "archive in " + c.In
	case !c.IsPart(), strings.HasSuffix(c.Name, c.In):
		return c.Short()
	default:
		return c.Short() + " in " + c.In
	}
}

// ManifestFormat returns the format of the state file that lists the files unpacked from an
// archive. The state file is JSON, with a "files" object that is keyed by relative path.
func ManifestFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 64 << 20}
}
