package packages

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Pacman returns the package manager of Arch Linux and its derivatives. pacman supports only upgrades of the whole
// system, which Keel never runs. Keel installs either the version in the current package lists, or a version from
// pacman's cache.
func Pacman() Manager {
	return Manager{
		Systems:  []string{"arch", "archarm", "manjaro", "endeavouros"},
		LockFile: pacmanLock,
		Tool:     pacman{},
	}
}

type pacman struct{}

const (
	pacmanLock   = "/var/lib/pacman/db.lck"
	pacmanLog    = "/var/log/pacman.log"
	pacmanConfig = "/etc/pacman.conf"
	pacmanCache  = "/var/cache/pacman/pkg/"
)

var errPartialUpgrade = errors.New("pacman upgrades the whole system or nothing: run pacman -Syu by hand")

func (p pacman) Installed(ctx context.Context, req handler.Request, name string) (State, error) {
	out, err := query(ctx, req, "pacman", "-Q")
	if err != nil {
		return State{}, err
	}

	ignored, err := query(ctx, req, "pacman-conf", "IgnorePkg")
	if err != nil {
		return State{}, err
	}

	s := State{All: out}
	listsItself := false
	for line := range strings.Lines(out) {
		found, version, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		listsItself = listsItself || found == "pacman"

		if found == name {
			s.Package = Package{Version: version, Held: slices.Contains(strings.Fields(ignored), name)}
			s.Present = true
		}
	}

	if !listsItself {
		return s, corruptDatabase("pacman")
	}

	killed, stale, err := p.killed(req.Files)
	if stale {
		s.Interrupted = "pacman was killed"
	}
	if killed != "" {
		s.Interrupted += " while it installed " + killed
	}

	begun, readErr := unfinishedVersion(req.Files, name)
	if s.Present && (killed == name || begun == s.Version) {
		s.Broken = halfInstalled
	}

	return s, joinErrors(err, readErr)
}

// pacmanDone matches the line that pacman logs after it has unpacked a package.
var pacmanDone = regexp.MustCompile(`\[ALPM\] (?:installed|upgraded|downgraded|reinstalled) (\S+) `)

// killed detects whether an earlier run of pacman was killed. It returns the last package of the unfinished
// transaction, or "". That package's install script may not have completed. The second result is true if pacman's lock
// file exists although no process holds it.
func (pacman) killed(files *host.View) (name string, stale bool, err error) {
	if _, err := files.Lstat(pacmanLock); err != nil {
		return "", false, nil // pacman itself reports it if it cannot take its lock
	}

	processes, err := files.List("/proc")
	if err != nil || len(processes) == 0 || holder(files, Pacman()) != "" {
		return "", false, nil // pacman may still be running
	}

	log, err := files.Read(pacmanLog, maxConfig)
	start := strings.LastIndex(string(log), "[ALPM] transaction started")
	lastTransaction := string(log[start+1:])

	done := pacmanDone.FindAllStringSubmatch(lastTransaction, -1)
	if len(done) > 0 && !strings.Contains(lastTransaction, "[ALPM] transaction completed") {
		name = done[len(done)-1][1]
	}

	return name, true, err
}

func (pacman) Newer(context.Context, handler.Request) (map[string]string, error) {
	return nil, errPartialUpgrade
}

// cached returns the versions of a package in the cache and their files, the newest file
// first.
func (pacman) cached(ctx context.Context, req handler.Request, name string) (versions, files []string, err error) {
	out, err := query(ctx, req, "ls", "-t", pacmanCache)
	if exited(err, 2) { // the cache directory does not exist
		return nil, nil, nil
	}

	form := regexp.MustCompile(`^` + regexp.QuoteMeta(name) + `-([^-]+-[^-]+)-[^-]+\.pkg\.tar(\.[a-z0-9]+)?$`)
	for file := range strings.Lines(out) {
		file = strings.TrimSpace(file)
		if found := form.FindStringSubmatch(file); found != nil && found[2] != ".sig" {
			versions = append(versions, found[1])
			files = append(files, pacmanCache+file)
		}
	}

	return versions, files, err
}

func (p pacman) Offer(ctx context.Context, req handler.Request, name string) (o Offer, err error) {
	o.Candidate, err = p.candidate(ctx, req, name)
	if err != nil {
		return o, err
	}

	if o.Candidate == "" {
		o.Providers, err = p.providers(ctx, req, name)
		return o, err
	}

	cached, _, err := p.cached(ctx, req, name)
	o.Versions = unique([]string{o.Candidate}, cached...)
	return o, err
}

// providers returns the members of the package group with the given name. If there is no such group, it returns the
// packages that provide the name.
func (pacman) providers(ctx context.Context, req handler.Request, name string) (names []string, err error) {
	out, err := query(ctx, req, "pacman", "-Sg", "--", name)
	for line := range strings.Lines(out) {
		if _, member, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			names = append(names, member)
		}
	}

	if !exited(err, 1) { // exit status 1 means that there is no such group
		return names, err
	}

	out, err = query(ctx, req, "pacman", "-Sddp", "--print-format", "%n", "--", name)
	if exited(err, 1) {
		return names, nil
	}

	return strings.Fields(out), err
}

// candidate returns the version of a package in the package lists, or "" if they do not have the package.
func (pacman) candidate(ctx context.Context, req handler.Request, name string) (string, error) {
	out, err := query(ctx, req, "pacman", "-Si", "--", name)
	if exited(err, 1) && strings.Contains(err.Error(), "was not found") {
		return "", nil
	}

	_, version, _ := strings.Cut(out, "\nVersion         : ")
	version, _, _ = strings.Cut(version, "\n")
	return version, err
}

func (p pacman) Do(ctx context.Context, c handler.Call, change Change) error {
	switch change.Action {
	case Refresh:
		return errPartialUpgrade
	case Repair:
		return p.repair(ctx, c)
	case Install:
		return attempt(ctx, c, change, p.install) // pacman lists a package as installed even if unpacking failed
	case Remove:
		return p.run(ctx, c, change.names("-R", "--noconfirm", "--")...)
	}

	for _, item := range change.Items {
		if err := p.ignore(ctx, c, item.Name, change.Action == Hold); err != nil {
			return err
		}
	}

	return nil
}

// run runs pacman. After a failure, it adds the last line of standard output to the error, because pacman prints the
// reason there.
func (pacman) run(ctx context.Context, c handler.Call, args ...string) error {
	out, err := c.Run.Run(ctx, command.Cmd{Argv: append([]string{"pacman"}, args...)})
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if why, ok := strings.CutPrefix(lines[len(lines)-1], ":: "); ok && exited(err, 1) {
		return fmt.Errorf("%s: %w", why, err)
	}

	return err
}

// repair removes the lock of a killed pacman, and installs the interrupted package again.
func (p pacman) repair(ctx context.Context, c handler.Call) error {
	name, stale, err := p.killed(c.Files)
	if err != nil || !stale {
		return err
	}

	if _, err := c.Tree.Remove(pacmanLock); err != nil || name == "" {
		return err
	}

	s, err := p.Installed(ctx, c.Request, name)
	if err != nil || !s.Present {
		return err
	}

	return p.install(ctx, c, Change{Items: []Item{{Name: name, Version: s.Version}}})
}

// install first installs older versions from the cache, and then current versions from the package lists. pacman cannot
// do both in one transaction.
func (p pacman) install(ctx context.Context, c handler.Call, change Change) error {
	var older, current []string
	for _, item := range change.Items {
		candidate, err := p.candidate(ctx, c.Request, item.Name)
		if err != nil {
			return err
		}

		if item.Version == candidate {
			current = append(current, item.Name)
			continue
		}

		versions, files, err := p.cached(ctx, c.Request, item.Name)
		i := slices.Index(versions, item.Version)
		if i < 0 {
			notCached := fmt.Errorf("version %s of package %s is not in the cache of pacman", item.Version, item.Name)
			return joinErrors(notCached, err)
		}

		older = append(older, files[i])
	}

	if older != nil {
		err := p.run(ctx, c, append([]string{"-U", "--noconfirm", "--"}, older...)...)
		if err != nil || current == nil {
			return err
		}
	}

	return p.sync(ctx, c, current, change.names())
}

// sync installs packages from the package lists, and reinstalls any that pacman failed to unpack earlier. It refuses
// while undeclared packages need an upgrade, because pacman does not support partial upgrades.
func (p pacman) sync(ctx context.Context, c handler.Call, names, declared []string) error {
	waiting, err := query(ctx, c.Request, "pacman", "-Qu")
	if err != nil && !exited(err, 1) { // exit status 1 means that there are no upgrades
		return err
	}

	if _, err := c.Files.Lstat(pacmanLock); err == nil {
		waiting = "" // another pacman may be upgrading them, and its lock keeps ours from starting
	}

	for line := range strings.Lines(waiting) {
		name, _, _ := strings.Cut(line, " ")
		if !slices.Contains(declared, name) && !strings.HasSuffix(line, " [ignored]\n") {
			return fmt.Errorf("package %s has a pending upgrade, and other packages may too: %w", name, errPartialUpgrade)
		}
	}

	failed, err := p.failed(c.Files)
	if err != nil {
		return err
	}

	for _, name := range failed {
		candidate, err := p.candidate(ctx, c.Request, name)
		switch {
		case err != nil:
			return err
		case candidate == "":
			c.Note("pacman could not unpack all of package " + name +
				", and no repository has it any more: install it from a file, or remove it")
		default:
			names = unique(names, name)
		}
	}

	return p.run(ctx, c, append([]string{"-S", "--noconfirm", "--"}, names...)...)
}

// pacmanResult matches a line of pacman's log that reports the result for one package.
var pacmanResult = regexp.MustCompile(`\[ALPM\] (error: problem occurred while \w+|installed|upgraded|downgraded|reinstalled|removed) (\S+)`)

// failed returns the packages that pacman could not unpack, including dependencies. It has to read the log, because
// pacman lists such a package as installed. In the log, the error is followed by an ordinary success line for the same
// package.
func (pacman) failed(files *host.View) (names []string, err error) {
	log, err := files.Read(pacmanLog, maxConfig)
	if host.IsMissing(err) {
		return nil, nil
	}

	problem := ""
	for _, found := range pacmanResult.FindAllStringSubmatch(string(log), -1) {
		result := found[1]
		name := found[2]
		switch {
		case strings.HasPrefix(result, "error"):
			problem = name
		case name == problem && result != "removed":
			names = unique(names, name)
			problem = ""
		default:
			names = slices.DeleteFunc(names, func(n string) bool { return n == name })
		}
	}

	return names, err
}

// ignore holds or releases a package, by adding it to or removing it from IgnorePkg in pacman.conf.
func (pacman) ignore(ctx context.Context, c handler.Call, name string, held bool) error {
	text, err := c.Files.Read(pacmanConfig, maxConfig)
	if err != nil {
		return err
	}

	var b strings.Builder
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(line, "=")
		names := strings.Fields(value)
		if strings.TrimSpace(key) == "IgnorePkg" && slices.Contains(names, name) {
			names = slices.DeleteFunc(names, func(n string) bool { return n == name })
			line = ""
			if len(names) > 0 {
				line = "IgnorePkg = " + strings.Join(names, " ") + "\n"
			}
		}

		b.WriteString(line)

		if held && strings.TrimSpace(line) == "[options]" {
			b.WriteString("IgnorePkg = " + name + "\n")
		}
	}

	_, err = c.Tree.Put(ctx, pacmanConfig, strings.NewReader(b.String()), host.Attr{Last: host.Follow, Base: text})
	return err
}
