package appliance

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// Regular expressions for a line of authorized_keys. As in sshd, the only escape sequence inside quotes is \".
const (
	quotedValue = `"(?:[^"\\\r\n]|\\+[^\\\r\n])*"`
	keyOption   = `[A-Za-z0-9-]+(?:=` + quotedValue + `)?`
	keyLine     = `(?:(` + keyOption + `(?:,` + keyOption + `)*)[ \t]+)??` +
		`((?:ssh-|rsa-sha2-|ecdsa-|sk-|webauthn-)[^\s]*)[ \t]+([^\s]+)(?:[ \t][^\r\n]*)?`
)

var (
	keyOptions     = regexp.MustCompile(`^(?:` + keyOption + `,?)*`)
	singleOption   = regexp.MustCompile(keyOption)
	withheldOption = regexp.MustCompile(`="\(withheld [0-9a-f]{12}\)"`)
	// publicCommand matches the commands that are safe to show: a program without arguments, and the command with which
	// cloud-init tells root to log in as another user.
	publicCommand = regexp.MustCompile(
		`^"(?:/[\w./-]+|echo 'Please login as the user \\"[\w.-]+\\" rather than the user \\"[\w.-]+\\"\.';echo;sleep 10(?:;exit 142)?)"$`)
)

// WithholdKey replaces the values of the options command and environment in a line of authorized_keys with a digest,
// because they may contain passwords. The result looks like command="(withheld 0123456789ab)". A program without
// arguments and cloud-init's login message are left as they are.
//
// [Field.Comparable] treats the original line and the withheld line as equal.
func WithholdKey(line string) string {
	options := keyOptions.FindString(line)

	withheld := singleOption.ReplaceAllStringFunc(options, func(option string) string {
		name, value, _ := strings.Cut(option, "=")
		mayBeSecret := strings.EqualFold(name, "command") || strings.EqualFold(name, "environment")
		if !mayBeSecret || publicCommand.MatchString(value) || withheldOption.MatchString(option) {
			return option
		}

		return fmt.Sprintf(`%s="(withheld %.6x)"`, name, sha256.Sum256([]byte(value)))
	})

	return withheld + line[len(options):]
}

// KeyIsWithheld reports whether a line of authorized_keys contains a digest from WithholdKey in place of an option's
// value.
func KeyIsWithheld(line string) bool {
	return withheldOption.MatchString(keyOptions.FindString(line))
}

// sshKey accepts a line of authorized_keys. Comparisons include the key and its options, but ignore the comment.
func sshKey() kind {
	k := matching(keyLine,
		`must be one line such as ssh-ed25519 AAAA… name; it may begin with options such as from="…"`)
	parts := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("^" + keyLine + "$") })

	k.display = WithholdKey

	k.normalize = func(s string) string {
		s = WithholdKey(strings.TrimSpace(s))
		if found := parts().FindStringSubmatch(s); found != nil {
			return strings.TrimSpace(strings.Join(found[1:], " "))
		}

		return s
	}

	return k
}
