package file

import (
	"io/fs"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// A symbolicMode is a change of permissions in the notation of chmod(1), such as "u=rwX,go-w". The setuid and setgid
// bits are not supported.
type symbolicMode []modeClause

type modeClause struct {
	who      string
	operator string
	rights   string
}

var clauseForm = regexp.MustCompile(`^([ugoa]+)([-+=])([rwxX]*)$`)

func parseSymbolicMode(text string) (mode symbolicMode, ok bool) {
	for clause := range strings.SplitSeq(text, ",") {
		match := clauseForm.FindStringSubmatch(clause)
		if match == nil {
			return nil, false
		}

		mode = append(mode, modeClause{who: match[1], operator: match[2], rights: match[3]})
	}

	return mode, true
}

// apply returns the permissions that result from applying s to a file with the given mode.
func (s symbolicMode) apply(mode fs.FileMode) fs.FileMode {
	classes := map[rune]fs.FileMode{'u': 0o700, 'g': 0o070, 'o': 0o007, 'a': 0o777}
	rights := map[rune]fs.FileMode{'r': 0o444, 'w': 0o222, 'x': 0o111}
	permissions := mode.Perm()

	for _, clause := range s {
		var who, what fs.FileMode

		for _, letter := range clause.who {
			who |= classes[letter]
		}
		for _, letter := range clause.rights {
			what |= rights[letter]
		}

		isExecutable := mode.IsDir() || permissions&0o111 != 0
		if isExecutable && strings.Contains(clause.rights, "X") {
			what |= rights['x']
		}

		switch clause.operator {
		case "+":
			permissions |= who & what
		case "-":
			permissions &^= who & what
		default:
			permissions = permissions&^who | who&what
		}
	}

	return permissions
}
