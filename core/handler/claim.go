package handler

import (
	"strings"

	"github.com/tlspu/keel/core/statefile"
)

// A Kind is the type of object that a Claim names, such as "file" or "package". Handlers add their own, such as
// "port": one lower-case word, which messages show and which must not change after a release.
type Kind string

// The kinds that have a meaning outside their handlers. A path is absolute, or is in the home of a user as
// the machine has it, such as "~deploy/.ssh".
const (
	// KindPath is a path itself, even if it is a symlink.
	KindPath Kind = "path"
	// KindFile is the file that a path leads to through symlinks.
	KindFile Kind = "file"
	// KindShared is a share of both. It goes with other shares, but not with KindPath or KindFile.
	KindShared Kind = "shared"
	// KindArchive is a set of files in the directory In. It conflicts with nothing, and protects them from a
	// purge. Name is the path of their list, in ManifestFormat; until that can be read, all files are protected.
	// An archive that replaces another in its directory is taken for a later version of it.
	KindArchive Kind = "archive"
	// KindPackage is a package of the operating system.
	KindPackage Kind = "package"
	// KindUnit is a unit of the init system, by its full name.
	KindUnit Kind = "unit"
	// KindSysctl is a parameter of the kernel.
	KindSysctl Kind = "sysctl"
	// KindMembership is the place of a user in a group, named "of ann in sudo".
	KindMembership Kind = "membership"
	// KindKeys is the SSH keys of a user, named "of ann".
	KindKeys Kind = "keys"
)

// A Claim names an object that a resource manages, such as the file /etc/motd or the package curl. Two resources with
// the same claim conflict, unless they declare the same state. Claims are shown and stored, so they hold no secrets.
type Claim struct {
	Kind Kind `json:"kind"`
	// Name is empty or has a template if it is not known yet.
	Name string `json:"name"`
	// In is the path of which the thing is a part, as a line is of a file, or "". A part is compared only
	// with those of the same file.
	In string `json:"in,omitempty"`
}

// Path returns a claim of KindPath.
func Path(name string) Claim { return Claim{Kind: KindPath, Name: name} }

// File returns a claim of KindFile.
func File(name string) Claim { return Claim{Kind: KindFile, Name: name} }

// Shared returns a claim of KindShared.
func Shared(name string) Claim { return Claim{Kind: KindShared, Name: name} }

// Part returns a claim on a part of a file. It is unknown as long as the file is.
func Part(file string, kind Kind, name string) Claim {
	if file == "" {
		return Claim{Kind: kind}
	}

	return Claim{Kind: kind, Name: name, In: file}
}

// IsZero reports whether c claims nothing.
func (c Claim) IsZero() bool { return c == Claim{} }

// IsFile reports whether Name is a claimed path.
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

// Short returns the claim for a message, without In: "/etc/motd", "package curl" or "key a.b".
func (c Claim) Short() string {
	if c.IsFile() {
		return c.Name
	}

	return string(c.Kind) + " " + c.Name
}

// String is like Short, but says where a part is: "key a.b in /etc/c.toml".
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

// ManifestFormat returns the format of the file that a claim of KindArchive names. Its key "files"
// holds an object whose keys are the relative paths of the protected files.
func ManifestFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 64 << 20}
}
