package converge

import (
	"fmt"
	"path"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

const withheld = "(withheld)"

// showText attaches the redacted diff of a file to the most recently added change, for the output of a dry run. It also
// remembers the new content, so that later steps are planned as if the file were already written.
func (p *plan) showText(name, content string) {
	before, _ := p.host.ReadExact(name, maxFile) // if the file is unreadable, the task is already refused
	if staged, ok := p.staged[name]; ok {
		before = staged
	}

	p.staged[name] = content

	if before == content {
		return
	}

	texts := drift.Texts{Name: name, Observed: Redact(name, before), Declared: Redact(name, content)}
	if string(texts.Observed) == string(texts.Declared) {
		texts.Withheld = "only withheld values change in " + name
	}

	step := &p.changes[len(p.changes)-1]
	step.Texts = append(step.Texts, texts)
}

var (
	assignment = regexp.MustCompile(`^([ \t#]*(?:export[ \t]+)?[\w.-]+[ \t]*=[ \t]*)(.*)$`)
	// inlineSecret matches text that may contain a secret: a command after "|" in a mail alias, the values of a static:
	// or inline: table in Postfix, and the part of a URL after "://".
	inlineSecret = regexp.MustCompile(`(\||\b(?:static|inline):|://).+`)
	// secretRemark matches a comment that contains a word such as "password". keyOptionRemark matches the command and
	// environment options of an SSH key that is commented out.
	secretRemark    = regexp.MustCompile(`(?i)(#.*?\b(?:password|passphrase|secret|token)\b).+`)
	keyOptionRemark = regexp.MustCompile(`(?i)\b((?:command|environment)=)".*`)
	jsonMember      = regexp.MustCompile(`^(\s*"(\w+)":\s*)"[^"]*"(,?)$`)
	jsonSyntax      = regexp.MustCompile(`^\s*(?:"\w+":\s*)?(?:[{}]|true|false)?,?$`)
)

// Redact returns the text of a file with everything that may be a secret replaced, usually by "(withheld)", so that the
// text can be shown in a diff. The file's path selects the rules for its format. Keel writes no secrets into the files
// that keel spec apply edits, but an administrator may have.
func Redact(name, text string) []byte {
	redactLine := redactSetting

	switch {
	case strings.HasPrefix(path.Base(name), "authorized_keys"):
		redactLine = redactKey
	case name == notify.SettingsFile:
		redactLine = redactChannel
	case name == monit.ChecksFile, name == monit.ManifestFile:
		redactLine = monit.Redact
	}

	lines := strings.Split(text, "\n")
	continues := name == postfixConf || name == system.AliasesFile // in these files, an entry can span several lines
	inSecret := false

	for i, line := range lines {
		isContinuation := strings.HasPrefix(line, " ") || strings.HasPrefix(line, "\t")
		if inSecret && isContinuation && continues {
			lines[i] = " " + withheld
			continue
		}

		lines[i] = strings.ReplaceAll(strings.ToValidUTF8(redactLine(line), "\uFFFD"), "\x00", `\x00`)

		if !accounts.IsComment(line) { // a comment does not end a multi-line entry
			inSecret = strings.HasSuffix(lines[i], withheld)
		}
	}

	return []byte(strings.Join(lines, "\n"))
}

func redactSetting(line string) string {
	match := assignment.FindStringSubmatch(line)
	if match != nil {
		isProgram := strings.Contains(match[1], "_command")
		if isProgram || system.MayBeSecret(match[1], match[2]) {
			return match[1] + withheld
		}
	}

	line = secretRemark.ReplaceAllString(line, "${1} "+withheld)
	return inlineSecret.ReplaceAllString(line, "${1}"+withheld)
}

func redactKey(line string) string {
	key, ok := accounts.ParseKey(line)
	switch {
	case strings.TrimSpace(line) == "":
		return line
	case accounts.IsComment(line):
		line = keyOptionRemark.ReplaceAllString(line, "${1}"+withheld)
		return secretRemark.ReplaceAllString(line, "${1} "+withheld)
	case ok && key.ValidOptions():
		return apispec.WithholdKey(key.Line)
	}

	return fmt.Sprintf("(%d bytes that are not a key)", len(line))
}

func redactChannel(line string) string {
	match := jsonMember.FindStringSubmatch(line)
	switch {
	case jsonSyntax.MatchString(line):
		return line
	case match == nil:
		return withheld
	case strings.HasSuffix(match[2], "_file"), match[2] == "host", match[2] == "address", match[2] == "written_by":
		return line
	}

	return match[1] + `"` + withheld + `"` + match[3]
}
