package transaction

import (
	"bytes"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/drift"
)

// warnOfIgnoredFiles warns about each planned file that cron or sudo would skip without an error.
func (t *Transaction) warnOfIgnoredFiles(c *change, effects []drift.Effect) {
	for _, e := range effects {
		if problem := t.whyIgnored(e); problem != "" {
			t.env.Note(c.Name, problem)
		}
	}
}

// whyIgnored returns a warning if the file of an effect breaks a rule of cron(8), run-parts(8) or sudoers(5), or "".
func (t *Transaction) whyIgnored(e drift.Effect) string {
	dir, name := path.Split(e.Path)

	isMeantToBeIgnored := strings.HasPrefix(name, ".") || strings.HasSuffix(name, ".disabled")
	if e.Absent || len(e.Content) == 0 || isMeantToBeIgnored {
		return ""
	}

	isTable := dir == "/etc/cron.d/" || e.Path == "/etc/crontab"
	isScript := slices.Contains([]string{"/etc/cron.hourly/", "/etc/cron.daily/", "/etc/cron.weekly/", "/etc/cron.monthly/"}, dir)
	hasDot := strings.Contains(name, ".")

	switch {
	case hasDot && dir == "/etc/sudoers.d/":
		return "sudo ignores " + e.Path + ", because its name has a dot: rename the file"
	case hasDot && (isTable || isScript) && t.isDebian():
		return "cron ignores " + e.Path + ", because its name has a dot: rename the file"
	case isTable && !bytes.HasSuffix(e.Content, []byte("\n")):
		return "cron ignores the job in " + e.Path + ", because the file has no final newline: add one"
	case isTable && e.Mode != nil && *e.Mode&0o022 != 0:
		return "cron ignores " + e.Path + ", because others can write to it: set the mode 0644"
	case isScript && e.Mode != nil && *e.Mode&0o111 == 0:
		return "cron ignores " + e.Path + ", because it is not executable: set the mode 0755"
	default:
		return ""
	}
}

// isDebian reports whether the host has Debian's rules for the names of cron files. Other systems accept a dot.
func (t *Transaction) isDebian() bool {
	_, err := t.tree.Lstat("/etc/debian_version")
	return err == nil
}
