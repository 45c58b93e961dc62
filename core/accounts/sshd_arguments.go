package accounts

import (
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// sshdCommandLine holds the arguments of sshd that override its configuration file.
type sshdCommandLine struct {
	file     string   // -f
	settings []string // -o
	ports    []string // -p
}

var (
	sshdOptions   = regexp.MustCompile(`(?m)^[ \t]*(?:export[ \t]+)?(?:SSHD_OPTS|OPTIONS|sshd_flags)=(.*)$`)
	sshdExecStart = regexp.MustCompile(`(?m)^[ \t]*ExecStart[ \t]*=(.*)$`)
)

// readSSHDArguments returns the command line with which the service starts sshd. It reads ExecStart from unit files in
// /etc and from drop-ins, and expands the variable that the distribution provides for options, such as SSHD_OPTS.
func readSSHDArguments(files DirFiles) (args []string, err error) {
	settings := []string{"/etc/default/ssh", "/etc/sysconfig/sshd"}
	if UsesPW(files) {
		settings = rcSettings(files)
	}

	variable := ""
	for _, name := range settings {
		text, err := files.Read(name, maxAccounts)
		if err != nil && !host.IsMissing(err) {
			return nil, err
		}

		for _, match := range sshdOptions.FindAllStringSubmatch(string(text), -1) {
			variable = strings.Join(unquotedWords(match[1]), " ")
		}
	}

	units, err := sshdUnitFiles(files)
	if err != nil {
		return nil, err
	}

	command := "sshd $SSHD_OPTS"
	for _, name := range units {
		text, err := files.Read(name, maxAccounts)
		if err != nil {
			continue // the unit is missing or masked, or is a symlink that cannot be followed in an offline root
		}

		unfolded := strings.ReplaceAll(string(text), "\\\n", " ")
		for _, match := range sshdExecStart.FindAllStringSubmatch(unfolded, -1) {
			command = match[1]
		}
	}

	expand := strings.NewReplacer("$SSHD_OPTS", variable, "$OPTIONS", variable)
	return unquotedWords(expand.Replace(command)), nil
}

// rcSettings returns the files that FreeBSD's script for sshd reads, in order. See load_rc_config in rc.subr(8).
func rcSettings(files DirFiles) []string {
	all := []string{"/etc/rc.conf", "/etc/rc.conf.local"}

	for _, own := range []string{"/etc/rc.conf.d/sshd", "/usr/local/etc/rc.conf.d/sshd"} {
		_, readErr := files.Read(own, maxAccounts)

		names, err := files.List(own)
		if readErr == nil || err != nil {
			all = append(all, own) // own is a plain file, or the caller will report the error when it reads own
		}

		for _, name := range names {
			all = append(all, path.Join(own, name))
		}
	}

	return all
}

// sshdUnitFiles returns the files that may override the distribution's unit, in the order in
// which systemd reads them.
func sshdUnitFiles(files DirFiles) ([]string, error) {
	dropIns := map[string]string{}
	for _, dir := range []string{"/usr/lib", "/run", "/etc"} {
		for _, unit := range []string{"sshd", "ssh"} {
			below := dir + "/systemd/system/" + unit + ".service.d"

			names, err := files.List(below)
			if err != nil && !host.IsMissing(err) {
				return nil, err
			}

			for _, name := range names {
				if strings.HasSuffix(name, ".conf") {
					dropIns[name] = path.Join(below, name)
				}
			}
		}
	}

	all := []string{"/etc/systemd/system/sshd.service", "/etc/systemd/system/ssh.service"}
	for _, name := range slices.Sorted(maps.Keys(dropIns)) {
		all = append(all, dropIns[name])
	}

	return all, nil
}

// unquotedWords splits a command line, and removes the outermost quotes.
func unquotedWords(line string) (words []string) {
	for _, word := range sshdWord.FindAllString(line, -1) {
		if word[0] == '#' {
			break
		}

		if i := strings.IndexAny(word, `"'`); i >= 0 {
			word = strings.ReplaceAll(word, word[i:i+1], "")
		}

		words = append(words, word)
	}

	return words
}

// parseSSHDArguments reads a command line like getopt(3) with the options of sshd(8).
func parseSSHDArguments(args []string) sshdCommandLine {
	line := sshdCommandLine{file: SSHDConfigFile}
	for i := 0; i < len(args); i++ {
		at := strings.IndexAny(args[i], "CEbcfghkopu") // the options that take a value
		if !strings.HasPrefix(args[i], "-") || at < 0 {
			continue
		}

		option := args[i][at]
		value := args[i][at+1:]
		if value == "" && i+1 < len(args) {
			i++
			value = args[i]
		}

		switch option {
		case 'f':
			line.file = value
		case 'o':
			line.settings = append(line.settings, value)
		case 'p':
			line.ports = append(line.ports, value)
		}
	}

	return line
}

// StartedWith checks that a running sshd uses the service's current configuration. It reads the -f and -o arguments
// from the given process title. It returns an error if the service would now start sshd with different ones.
func (c SSHDConfig) StartedWith(title string) error {
	title, _, _ = strings.Cut(title, " [listener]")
	running := parseSSHDArguments(strings.Fields(title))

	// The title has no quotes, so only the first word of each setting is known.
	sameSetting := func(a, b string) bool { return a == b || strings.HasPrefix(b, a+" ") }

	if running.file != c.commandLine.file || !slices.EqualFunc(running.settings, c.commandLine.settings, sameSetting) {
		return errors.New("sshd is running with different arguments than its service now specifies: " +
			"restart sshd, or restore the previous arguments")
	}

	return nil
}
