// Package accounts parses the files that define a machine's users and groups and control their access: passwd, group,
// shadow, authorized_keys, sshd_config and sudoers.
//
// A [List] holds the users or the groups. [SSHDConfig] and [Sudoers] answer who may log in and who may become root.
// Handlers use this package to resolve owners and manage SSH keys, and package access builds its lockout check on it.
package accounts

import (
	"cmp"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

const (
	// maxID is the highest valid user or group ID. The next one, all bits set, means
	// "leave unchanged" to chown.
	maxID = 1<<32 - 2

	// maxAccounts is the maximum size of an account file in bytes.
	maxAccounts = 16 << 20
)

var digits = regexp.MustCompile(`^[0-9]+$`)

// IsNumber reports whether text consists of digits. Such a text is always treated as an ID, never as a name.
func IsNumber(text string) bool { return digits.MatchString(text) }

// A Source selects one of a machine's account databases: users (passwd) or groups (group).
type Source struct {
	noun string // user or group
	name string // base name of its files: passwd or group
}

// String returns "user" or "group".
func (s Source) String() string { return s.noun }

// Users returns the Source for a machine's users.
func Users() Source { return Source{"user", "passwd"} }

// Groups returns the Source for a machine's groups.
func Groups() Source { return Source{"group", "group"} }

// dirs returns the directories that may hold passwd and group files. Systems with an immutable /usr have more than
// /etc: nss-altfiles reads /usr/lib, and Flatcar's nss-usrfiles reads /usr/share/baselayout. If a name is listed twice,
// the first entry wins.
func dirs() []string { return []string{"/etc", "/usr/lib", "/usr/share/baselayout"} }

// A List holds the combined text of a machine's passwd files, or of its group files. In both formats, the first field
// is the name and the third is the ID.
type List struct {
	source Source
	files  string // for messages, such as "/etc/passwd, /usr/lib/passwd"
	text   string
}

// Files reads the files of a machine, like host.View.
type Files interface {
	Read(path string, max int64) ([]byte, error)
}

// Load reads the passwd or group file from each directory that has one. It returns an error if no directory has the
// file.
func (s Source) Load(files Files) (List, error) {
	var names, texts []string
	var missing error
	for _, dir := range dirs() {
		name := dir + "/" + s.name
		text, err := files.Read(name, maxAccounts)
		switch {
		case host.IsMissing(err):
			missing = cmp.Or(missing, err)
		case err != nil:
			return List{}, err
		default:
			names = append(names, name)
			texts = append(texts, string(text))
		}
	}

	if names == nil {
		return List{}, missing
	}

	return List{source: s, files: strings.Join(names, ", "), text: strings.Join(texts, "\n")}, nil
}

// ID returns the numeric ID of who, which is a name or a number. Names are looked up in l, never on
// the machine that runs Keel. The caller must put the name in front of the error text, which reads
// like "is not a user in /etc/passwd".
func (l List) ID(who string) (int, error) {
	if digits.MatchString(who) {
		return Number(who)
	}

	var problem error = &notFoundError{noun: l.source.noun, files: l.files}
	for entry := range l.Entries() {
		if entry[0] != who {
			continue
		}

		id, err := Number(entry[2])
		if err == nil {
			return id, nil
		}

		problem = fmt.Errorf("has a broken line in %s, whose number %w: correct that line, "+
			"or use the numeric ID", l.files, err)
	}

	return 0, problem
}

// notFoundError is the error for a missing account.
type notFoundError struct {
	noun  string
	files string
}

func (e *notFoundError) Error() string {
	return fmt.Sprintf("is not a %s in %s: create it first, or use a numeric ID", e.noun, e.files)
}

func (e *notFoundError) Is(target error) bool { return target == fs.ErrNotExist }

// Name returns the name for an ID, or the ID itself if no name resolves to it.
func (l List) Name(id int) string {
	seen := map[string]bool{}
	for entry := range l.Entries() {
		name := entry[0]
		if seen[name] || digits.MatchString(name) {
			continue // the name resolves to another line, or reads as a number
		}

		n, err := Number(entry[2])
		if err != nil {
			continue
		}

		seen[name] = true

		if n == id {
			return name
		}
	}

	return strconv.Itoa(id)
}

// Entries yields the fields of each account, at least three: name, password and ID. It skips comments, NIS compat lines
// ("+", "-@staff") and incomplete lines. A name may be yielded twice; the system then uses the first entry.
func (l List) Entries() iter.Seq[[]string] {
	return func(yield func(entry []string) bool) {
		for line := range strings.Lines(l.text) {
			line = strings.TrimLeft(strings.TrimRight(line, "\r\n"), " \t")
			if line == "" || strings.ContainsRune("#+-", rune(line[0])) {
				continue
			}

			fields := strings.Split(line, ":")
			complete := len(fields) >= 3 && fields[0] != ""
			if complete && !yield(fields) {
				return
			}
		}
	}
}

// Compat reports whether the list has NIS compat lines, such as "+@staff". These lines import accounts from a directory
// service.
func (l List) Compat() bool {
	return strings.HasPrefix(l.text, "+") || strings.Contains(l.text, "\n+")
}

// Number parses an ID. Empty text is an error, not 0: that would be root.
func Number(s string) (int, error) {
	if !digits.MatchString(s) {
		return 0, fmt.Errorf("is %q", s)
	}

	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil || n > maxID {
		return 0, fmt.Errorf("exceeds the highest valid ID (%d)", uint64(maxID))
	}

	return int(n), nil
}

// Members returns the users that a group entry lists. Like libc, it skips white space
// before a name but not after it.
func Members(group []string) []string {
	if len(group) < 4 || group[3] == "" {
		return nil
	}

	names := strings.Split(group[3], ",")
	for i, name := range names {
		names[i] = strings.TrimLeft(name, " \t")
	}

	return names
}

var (
	userLine  = regexp.MustCompile(`^[^\s\v:]+:[^:]*:[0-9]+:[0-9]+:[^:]*:[^:]*:[!-9;-~]*$`)
	groupLine = regexp.MustCompile(`^[\w.$][\w.$@-]*:[^:]*:[0-9]+:[\t -9;-~]*$`)
)

// Irregular returns the user names that occur in malformed lines of the passwd or group files.
// Versions of libc read such lines differently, so Keel cannot be sure of these users' IDs and
// groups.
func (l List) Irregular() map[string]bool {
	names := map[string]bool{}
	for line := range strings.SplitSeq(l.text, "\n") {
		fields := strings.Split(line, ":")
		switch {
		case l.source == Users():
			if !userLine.MatchString(line) || !validIDs(fields[2:4]) {
				names[strings.TrimSpace(fields[0])] = true
			}
		case l.source == Groups() && len(fields) > 3:
			// A group line that is commented out counts as malformed, because initgroups(3) in
			// glibc 2.36 still grants that group.
			if groupLine.MatchString(line) && validIDs(fields[2:3]) {
				continue
			}

			for name := range strings.SplitSeq(strings.Join(fields[3:], ","), ",") {
				names[strings.TrimSpace(name)] = true
			}
		}
	}

	return names
}

func validIDs(ids []string) bool {
	return !slices.ContainsFunc(ids, func(id string) bool {
		_, err := Number(id)
		return err != nil
	})
}

// ID looks up name in the machine's passwd or group files, and returns its numeric ID. If name is
// already a number, ID returns it without a lookup. The caller must put the name in front of the
// error text, which reads like "is not a user in /etc/passwd".
func (s Source) ID(files Files, name string) (int, error) {
	list := List{}

	if !IsNumber(name) {
		var err error

		list, err = s.Load(files)
		if err != nil {
			return 0, fmt.Errorf("cannot be looked up: %w", err)
		}
	}

	return list.ID(name)
}
