package host

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// FstabPath is the table from which the system mounts file systems and activates swap at boot.
const FstabPath = "/etc/fstab"

// FstabPaths returns the host paths that mount or swapon resolves for a line of fstab, the mount point first.
func FstabPaths(line string) (paths []string) {
	if isComment(line) {
		return nil
	}

	fields := fstabFields(line)
	source := fields[0]
	target := fields[1]
	options := strings.Split(fields[3], ",")

	if target != "" && fields[2] != "swap" {
		paths = append(paths, target)
	}

	needsFile := func(option string) bool { return option == "bind" || option == "rbind" || option == "loop" }

	// A FUSE source may begin with the name of its program, as in bindfs#/srv/files.
	if _, rest, hasProgram := strings.Cut(source, "#"); hasProgram && !path.IsAbs(source) {
		source = rest
	}

	// At boot, mount resolves a relative source from the root directory. A network source (server:/dir), a tag
	// (LABEL=x) and a ZFS dataset may contain a slash too, but are not paths.
	isRelativeFile := strings.Contains(source, "/") && !strings.ContainsAny(source, ":=") && fields[2] != "zfs"

	isUnion := path.IsAbs(source) && strings.Contains(source, ":/") && !slices.ContainsFunc(options, needsFile)

	switch {
	case isUnion: // the branches of a union, as in /disk1=RW:/disk2
		for branch := range strings.SplitSeq(source, ":") {
			dir, _, _ := strings.Cut(branch, "=")
			paths = append(paths, dir)
		}
	case path.IsAbs(source), slices.ContainsFunc(options, needsFile):
		paths = append(paths, source)
	case isRelativeFile:
		paths = append(paths, "/"+source)
	}

	// These options name the layers of an overlay, and the additional devices of XFS and ext4.
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "lowerdir", "lowerdir+", "datadir+", "upperdir", "workdir", "logdev", "rtdev", "journal_path":
			paths = append(paths, strings.FieldsFunc(value, func(r rune) bool { return r == ':' || r == '"' })...)
		}
	}

	return paths
}

func isComment(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") }

// fstabFields returns the source, the mount point, the type and the options in a line of fstab or of /proc/mounts.
func fstabFields(line string) (fields [4]string) {
	copy(fields[:], strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\r\n", r) }))

	escapes := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

	for i, field := range fields {
		fields[i] = escapes.Replace(field)
	}

	return fields
}

// CheckFstab compares the current text of fstab with a new text. It returns an error if the new text adds an entry with
// a path that an untrusted user could redirect. Entries that remain or are removed are not checked. The error never
// quotes mount options, because they can hold passwords.
func (v *View) CheckFstab(now, next string) error {
	entries := map[[4]string]bool{}
	mountPoints := map[string]bool{}

	for line := range strings.Lines(now) {
		if isComment(line) {
			continue
		}

		fields := fstabFields(line)
		entries[fields] = true
		mountPoints[fields[1]] = true
	}

	for line := range strings.Lines(next) {
		fields := fstabFields(line)
		if entries[fields] {
			continue
		}

		for _, name := range FstabPaths(line) {
			check := v.CheckFixed
			if name == fields[1] && mountPoints[name] {
				check = v.CheckFixedWhileMounted
			}

			if err := check(name); err != nil {
				return fmt.Errorf("the change would restore an unsafe entry in %s: %w", FstabPath, err)
			}
		}
	}

	return nil
}
