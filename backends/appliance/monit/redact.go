package monit

import "regexp"

const withheld = "(withheld)"

var (
	anyProgram  = regexp.MustCompile(`(exec|program =|check program \S+ (?:with )?path) "[^"]*"`)
	credentials = regexp.MustCompile(`(?i)\b(allow \w+:|password |set mmonit ).*`)
	ownProgram  = regexp.MustCompile(`"/usr/(?:local/)?bin/(?:keel|systemctl) `)
)

// Redact returns the text of a Monit file in a form that is safe to print. It replaces credentials with "(withheld)".
// It also replaces the command of each exec action, program check, and start, stop or restart program, unless that is
// keel or systemctl, because the command's arguments may contain a password.
func Redact(text string) string {
	text = credentials.ReplaceAllString(text, "${1}"+withheld)

	return anyProgram.ReplaceAllStringFunc(text, func(program string) string {
		if ownProgram.MatchString(program) {
			return program
		}

		return anyProgram.ReplaceAllString(program, `$1 "`+withheld+`"`)
	})
}
