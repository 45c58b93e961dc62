package accounts

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

var (
	// grantingFile matches the paths of the files in which any line may give someone access or privileges.
	grantingFile = regexp.MustCompile(`/(authorized_keys2?|auth(orized)?_principals|sudoers|doas(\.conf)?)(\.d)?(/|$)` +
		`|/etc/(passwd|master\.passwd|g?shadow|group|s?hosts\.equiv)$` +
		`|/\.([rs]hosts|k5login)$|htpasswd$|/polkit-1/`)

	// grantingSetting matches the lines of sshd_config(5) that may give someone access.
	grantingSetting = regexp.MustCompile(`(?i)^((AllowUsers|AllowGroups|TrustedUserCAKeys)\b` +
		`|(PermitRootLogin|PasswordAuthentication|PermitEmptyPasswords)[\s=]+"?(yes|prohibit|without|forced))`)

	// revokingSetting matches the lines of sshd_config(5) that deny access to particular users, groups or keys.
	revokingSetting = regexp.MustCompile(`(?i)^(DenyUsers|DenyGroups|RevokedKeys)\b`)

	// sudoDirective matches the lines of sudoers(5) that only look like comments.
	sudoDirective = regexp.MustCompile(`^#(include|\d)`)
)

// IsAccessFile reports whether a file lists who may log in or become root, such as sudoers.
func IsAccessFile(file string) bool { return grantingFile.MatchString(file) }

// Grants reports whether replacing the text of a file may give someone access or privileges. That is the case if the
// new text adds a line to a file such as sudoers. In sshd_config, it is the case if the new text adds a setting such as
// AllowUsers, or removes one such as DenyUsers. A new public SSH key is a grant in any file, because sshd can be
// configured to read any file.
func Grants(file, current, next string) bool {
	present := map[string]bool{}
	for line := range strings.Lines(current) {
		present[strings.TrimSpace(line)] = true
	}

	for line := range strings.Lines(next) {
		line = strings.TrimSpace(line)

		if !present[line] && lineGrants(file, line) {
			return true
		}
	}

	for line := range present {
		if strings.Contains(file, "sshd_config") && revokingSetting.MatchString(line) && !hasLineBeginning(next, line) {
			return true
		}
	}

	return false
}

func lineGrants(file, line string) bool {
	if IsComment(line) && !sudoDirective.MatchString(line) {
		return false
	}

	key, isKey := ParseKey(line)
	opensSSHD := strings.Contains(file, "sshd_config") && grantingSetting.MatchString(line)

	return IsAccessFile(file) || opensSSHD || (isKey && key.Complete())
}

// hasLineBeginning reports whether any line of a text begins with the given words. Only whole words match.
func hasLineBeginning(text, start string) bool {
	want := strings.Fields(start)

	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) >= len(want) && slices.Equal(words[:len(want)], want) {
			return true
		}
	}

	return false
}
