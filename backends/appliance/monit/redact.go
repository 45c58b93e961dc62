package monit

import "regexp"

const withheld = "(withheld)"

var (
	anyProgram  = regexp.MustCompile(`(exec|program =) "[^"]*"`)
	credentials = regexp.MustCompile(`(?i)\b(allow \w+:|password |set mmonit ).*`)
	ownProgram  = regexp.MustCompile(`"/usr/(?:local/)?bin/(?:keel|systemctl) `)
)

// Redact withholds credentials, and the programs that Keel has not put into a file of Monit.
func Redact(text string) string {
	text = credentials.ReplaceAllString(text, "${1}"+withheld)

	return anyProgram.ReplaceAllStringFunc(text, func(program string) string {
		if ownProgram.MatchString(program) {
			return program
		}

		return anyProgram.ReplaceAllString(program, `$1 "`+withheld+`"`)
	})
}
