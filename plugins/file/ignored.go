package file

import (
	"bytes"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

var (
	// meantToBeIgnored matches the names of notes, backups and files that somebody has turned off.
	meantToBeIgnored = regexp.MustCompile(`^\.|^README(\.|$)|(\.(disabled|bak|md)|~)$`)
	// debianCronName matches the names that Debian's cron(8) and run-parts(8) accept.
	debianCronName = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)
)

// checkNewContent is checkTakesEffect for a whole file. A file that already has the declared content passes.
func (d desired) checkNewContent(files *host.View) error {
	err := d.checkTakesEffect(files, []byte(d.content))
	if err == nil {
		return nil
	}

	if current, _ := files.Read(d.path, maxText); string(current) == d.content { // an unreadable file differs
		return nil
	}

	return err
}

// checkTakesEffect returns an error if cron or sudo would silently skip the file once it has the given content. The
// rules are those of cron(8), run-parts(8) and sudoers(5).
//
// A README, a hidden name, and a name that ends in .disabled, .bak, .md or ~ are meant to be skipped, and so pass.
func (d desired) checkTakesEffect(files *host.View, content []byte) error {
	dir, name := path.Split(d.path)

	isTable := dir == "/etc/cron.d/" || d.path == "/etc/crontab"
	isScript := slices.Contains([]string{"/etc/cron.hourly/", "/etc/cron.daily/", "/etc/cron.weekly/", "/etc/cron.monthly/"}, dir)
	isSudoRule := dir == "/etc/sudoers.d/"

	isRead := isTable || isScript || isSudoRule
	if !isRead || d.absent || len(content) == 0 || meantToBeIgnored.MatchString(name) {
		return nil
	}

	switch {
	case isSudoRule && strings.Contains(name, "."):
		return fmt.Errorf("sudo would ignore %s, because its name has a dot: rename the file", d.path)
	case isSudoRule:
		return nil
	case !debianCronName.MatchString(name) && hasDebianNameRule(files, isTable):
		return fmt.Errorf("cron would ignore %s because of its name: use only letters, digits, hyphens and underscores", d.path)
	case isTable && lacksFinalNewline(content):
		return fmt.Errorf("cron would ignore %s, because its last line has no newline: add one", d.path)
	case isTable && d.mode != nil && *d.mode&0o022 != 0:
		return fmt.Errorf(`cron would ignore %s, because others could write to it: write mode: "0644"`, d.path)
	case isScript && d.losesOrLacksExecution(files):
		return fmt.Errorf(`cron would ignore %s, because it would not be executable: write mode: "0755"`, d.path)
	default:
		return nil
	}
}

// hasDebianNameRule reports whether the program that reads a cron table or script accepts only debianCronName. Other
// systems accept a dot, and so does cronie on Debian, whose daemon is crond.
func hasDebianNameRule(files *host.View, isTable bool) bool {
	_, debianErr := files.Lstat("/etc/debian_version")
	_, cronieErr := files.Lstat("/usr/sbin/crond")

	return debianErr == nil && (!isTable || host.IsMissing(cronieErr))
}

// lacksFinalNewline reports whether a cron table ends in the middle of a job or a variable.
func lacksFinalNewline(table []byte) bool {
	lastLine := bytes.TrimSpace(table[bytes.LastIndexByte(table, '\n')+1:])

	return len(lastLine) > 0 && lastLine[0] != '#'
}

// losesOrLacksExecution reports whether writing the file leaves it without the permission to execute. It returns false
// for a file that lacks the permission already, because chmod -x is the usual way to turn a script off.
func (d desired) losesOrLacksExecution(files *host.View) bool {
	const executable fs.FileMode = 0o111

	info, err := files.Stat(d.path)
	if err != nil {
		return host.IsMissing(err) && (d.mode == nil || *d.mode&executable == 0)
	}

	return info.Mode()&executable != 0 && d.mode != nil && *d.mode&executable == 0
}
