package packages

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Dnf returns the package manager of Fedora, RHEL and their derivatives. It falls back to
// yum, which does not support holds.
func Dnf() Manager {
	return Manager{
		Systems:    []string{"fedora", "rhel", "centos", "rocky", "almalinux", "ol", "amzn"},
		Locks:      rpmLocks(),
		LockedCode: 200,
		Tool:       dnf{},
	}
}

type dnf struct{}

// program returns "yum" if the machine has only yum, and otherwise "dnf".
func (dnf) program(files *host.View) string {
	if _, err := files.Stat("/usr/bin/dnf"); host.IsMissing(err) {
		if _, err := files.Stat("/usr/bin/yum"); err == nil {
			return "yum"
		}
	}

	return "dnf"
}

// dnfHeld matches the name of a held package, in the files of dnf 4 and dnf 5.
var dnfHeld = regexp.MustCompile(`(?m)^(?:([^#!\s]+)-\d+:[^-\s]+-[^-\s]+|name *= *"([^"]+)")$`)

func (d dnf) Installed(ctx context.Context, req handler.Request, name string) (State, error) {
	held := false
	for _, file := range []string{"/etc/dnf/plugins/versionlock.list", "/etc/dnf/versionlock.toml"} {
		text, err := req.Files.Read(file, maxConfig)
		if err != nil && !host.IsMissing(err) {
			return State{}, err
		}

		for _, match := range dnfHeld.FindAllStringSubmatch(string(text), -1) {
			held = held || match[1]+match[2] == name
		}
	}

	s, err := rpmInstalled(ctx, req, name, held)
	if err != nil || len(s.Also) == 0 || d.program(req.Files) == "yum" {
		return s, err
	}

	// An interrupted upgrade leaves two versions installed. --duplicates finds those, and excludes packages such as
	// kernels, which may have several versions.
	out, err := d.query(ctx, req, "-q", "repoquery", "--duplicates", "--qf", `%{name}\n`)
	if slices.Contains(strings.Fields(out), name) {
		s.Broken = halfInstalled
	}

	return s, err
}

// query runs a dnf query without refreshing the package lists. A repository whose lists were never fetched is treated
// as empty.
func (d dnf) query(ctx context.Context, req handler.Request, args ...string) (string, error) {
	argv := []string{d.program(req.Files), "-C", "--setopt=exit_on_lock=True", "--setopt=*.skip_if_unavailable=True"}
	return query(ctx, req, append(argv, args...)...)
}

// list runs dnf list without refreshing the package lists. Each row holds "name.architecture", the version and the
// repository of a package, with "@" in front for an installed one. The oldest version comes first.
func (d dnf) list(ctx context.Context, req handler.Request, args ...string) (rows [][]string, err error) {
	out, err := d.query(ctx, req, append([]string{"-q", "list"}, args...)...)
	if dnfFindsNothing(out, err) {
		return nil, nil
	}

	isInstalled := false

	for line := range strings.Lines(out) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}

		indented := line[0] == ' '
		last := len(rows) - 1

		switch {
		case !indented && !strings.Contains(fields[0], "."): // a heading
			isInstalled = fields[0] == "Installed"
		case !indented && isInstalled && len(fields) == 3: // dnf 5 leaves the mark out
			rows = append(rows, []string{fields[0], fields[1], "@" + strings.TrimPrefix(fields[2], "@")})
		case !indented:
			rows = append(rows, fields)
		case indented && last >= 0 && len(rows[last]) < 3: // dnf wraps the row after a long name
			rows[last] = append(rows[last], fields...)
		}
	}

	return slices.DeleteFunc(rows, func(row []string) bool { return len(row) < 3 }), err
}

// dnfFindsNothing reports whether a quiet dnf list has failed only because no package matches. Since 5.4.5, dnf then
// prints nothing at all, whereas it explains every real error.
func dnfFindsNothing(out string, err error) bool {
	exit, ok := errors.AsType[*command.ExitError](err)
	if !ok || exit.Code != 1 {
		return false
	}

	isSilent := strings.TrimSpace(out+exit.Stderr) == ""

	return isSilent || strings.Contains(strings.ToLower(exit.Stderr), "no matching packages to list")
}

func (d dnf) Newer(ctx context.Context, req handler.Request) (map[string]string, error) {
	which := "--upgrades"
	if d.program(req.Files) == "yum" {
		which = "updates"
	}

	rows, err := d.list(ctx, req, which)
	newer := map[string]string{}
	for _, row := range rows {
		name := row[0][:strings.LastIndexByte(row[0], '.')] // without the architecture
		newer[name] = row[1]
	}

	return newer, err
}

func (d dnf) Offer(ctx context.Context, req handler.Request, name string) (o Offer, err error) {
	override, err := d.overrideExcludes(req.Files, name)
	if err != nil {
		return o, err
	}

	rows, err := d.list(ctx, req, append(override, "--showduplicates", name)...)
	if err != nil {
		return o, err
	}

	for _, row := range slices.Backward(rows) {
		if !strings.HasPrefix(row[2], "@") {
			o.Versions = unique(o.Versions, row[1])
		}
	}

	if len(o.Versions) > 0 {
		o.Candidate = o.Versions[0]
		return o, nil
	}

	if d.program(req.Files) == "yum" {
		return o, nil // yum has no repoquery subcommand
	}

	out, err := d.query(ctx, req, "-q", "repoquery", "--whatprovides", name, "--qf", `%{name}\n`)
	o.Providers = unique(nil, strings.Fields(out)...)
	return o, err
}

// prefer implements versionChooser. It lets dnf plan an installation, because no list shows the priorities of the
// repositories.
func (d dnf) prefer(ctx context.Context, req handler.Request, p pin, versions []string) (string, error) {
	override, err := d.overrideExcludes(req.Files, p.name)
	if err != nil {
		return "", err
	}

	// dnf exits with 1 after a plan that it may not carry out, and if it has none.
	plan, err := d.query(ctx, req, append(override, "--assumeno", "install", p.name+"-"+p.version)...)
	if err != nil && !exited(err, 1) {
		return "", err
	}

	// A row begins with the name, the architecture and the version, and is wrapped after a long name.
	words := strings.Fields(plan)

	for i := 2; i < len(words); i++ {
		version := strings.TrimPrefix(words[i], "0:") // which dnf shows since 5.3
		if words[i-2] == p.name && slices.Contains(versions, version) {
			return version, nil
		}
	}

	return "", nil
}

func (d dnf) Do(ctx context.Context, c handler.Call, change Change) error {
	program := d.program(c.Files)

	override, err := d.overrideExcludes(c.Files, change.names()...)
	if err != nil {
		return err
	}

	dnf := func(args ...string) error {
		return do(ctx, c, slices.Concat([]string{program, "-q", "-y", "--setopt=exit_on_lock=True"}, override, args)...)
	}

	switch change.Action {
	case Refresh:
		if program == "yum" {
			return dnf("--setopt=*.skip_if_unavailable=False", "makecache")
		}
		return dnf("--setopt=*.skip_if_unavailable=False", "makecache", "--refresh")
	case Install:
		return d.install(ctx, c.Request, change, override, dnf)
	case Remove:
		return rpmRemove(ctx, c, change)
	case Hold, Unhold:
		if program == "yum" {
			return errors.New("hold: Keel holds packages with dnf, and this machine has only yum: leave hold out")
		}

		verb := "add"
		if change.Action == Unhold {
			verb = "delete"
		}

		return dnf(change.names("versionlock", verb)...)
	}

	return nil // rpm needs no repair after an interrupted run
}

// install installs the packages, and refuses if that would replace other packages. It normally uses one transaction.
// Half-installed packages need a separate reinstall, and yum also needs a separate transaction for downgrades.
func (d dnf) install(
	ctx context.Context,
	req handler.Request,
	change Change,
	override []string,
	run func(...string) error,
) error {
	program := d.program(req.Files)
	byVerb := map[string][]Item{}
	for _, item := range change.Items {
		verb := "install"
		var err error
		if item.Current.Broken == halfInstalled && item.Current.Version == item.Version {
			verb = "reinstall"
		} else if program == "yum" && item.Current.Version != "" {
			verb, err = d.direction(ctx, req, item, override)
		}

		if err != nil {
			return err
		}

		byVerb[verb] = append(byVerb[verb], item)
	}

	for _, verb := range []string{"reinstall", "downgrade", "install"} {
		change.Items = byVerb[verb]
		if change.Items == nil {
			continue
		}

		plan, err := d.query(ctx, req, slices.Concat(override, dnfSpecs(change, "--assumeno", verb))...)
		declined := exited(err, 1) && strings.Contains(plan, "Transaction Summary")
		if err != nil && !declined {
			return err
		}

		if others := dnfReplaces(plan); len(others) > 0 {
			return conflictsWith(change, others, change.specs("-", program, verb)...)
		}

		if err := run(dnfSpecs(change, verb)...); err != nil {
			return err
		}
	}

	return nil
}

// dnfSpecs appends the packages to a command line. It leaves the choice of a version to dnf if it may, because only dnf
// knows the priorities of the repositories, and refreshes an expired cache first. No "--" precedes the packages, because
// early versions of dnf 5 reject that. A name never begins with a dash.
func dnfSpecs(change Change, argv ...string) []string {
	for _, item := range change.Items {
		if item.IsAny {
			argv = append(argv, item.Name)
		} else {
			argv = append(argv, item.Name+"-"+item.Version)
		}
	}

	return argv
}

// dnfReplaces returns the packages that an installation plan would remove because new packages replace them. Keel has
// to read the plan, because dnf has no option that forbids such replacements. dnf 5 also lists the older version of an
// upgraded package as replaced, which is ignored.
func dnfReplaces(plan string) (others []string) {
	incoming := ""
	for line := range strings.Lines(plan) {
		fields := strings.Fields(line)
		if len(fields) < 2 || line[0] != ' ' {
			continue
		}

		if fields[0] != "replacing" {
			incoming = fields[0]
			continue
		}

		replaced := fields[1]
		if len(fields) == 3 { // dnf 4 writes name.noarch
			replaced = strings.TrimSuffix(replaced, path.Ext(replaced))
		}
		if replaced != incoming {
			others = unique(others, replaced)
		}
	}

	return others
}

// direction returns the yum subcommand that changes a package to the requested version: "install" or "downgrade". yum
// install ignores a version that is older than the installed one.
func (d dnf) direction(ctx context.Context, req handler.Request, item Item, override []string) (verb string, err error) {
	rows, err := d.list(ctx, req, slices.Concat(override, []string{"--showduplicates", item.Name})...)
	older := false
	for _, row := range rows {
		switch {
		case row[1] == item.Version:
			older = true
		case row[1] == item.Current.Version && older:
			return "downgrade", err
		}
	}

	return "install", err
}
