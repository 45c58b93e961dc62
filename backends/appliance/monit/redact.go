package monit

import "github.com/tlspu/keel/core/lazy/regexp"

const withheld = "(withheld)"

var (
	anyProgram  = regexp.MustCompile(`(exec|program =|check program \S+ (?:with )?path) "[^"]*"`)
	credentials = regexp.MustCompile(`(?i)\b(allow \w+:|password |set mmonit ).*`)
	ownProgram  = regexp.MustCompile(`"/usr/(?:local/)?bin/(?:keel|systemctl) `)
)

// Redact returns the text of a Monit file in a form that is safe to print. It replaces credentials with "(withheld)".
// It also replaces the commands that Monit runs, because their arguments may contain a password. This covers exec
// actions, program checks, and start, stop and restart programs. Calls of keel and systemctl are kept.
func Redact(text string) string {
	text = credentials.ReplaceAllString(text, "${1}"+withheld)

	return anyProgram.ReplaceAllStringFunc(text, func(program string) string {
		if ownProgram.MatchString(program) {
			return program
		}

		return anyProgram.ReplaceAllString(program, `$1 "`+withheld+`"`)
	})
}
