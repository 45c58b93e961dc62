package kernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/rcd"
)

// Kmod manages one kernel module.
type Kmod struct{ handler.AlwaysReversible }

// Name returns "kmod".
func (Kmod) Name() string { return "kmod" }

// Params lists the parameters.
func (Kmod) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "module",
			Kind:     "string",
			Required: true,
			Help:     `The module, as in "br_netfilter".`,
		},
		{
			Name: "parameters",
			Kind: "string",
			Help: `Parameters for the module, as in "hashsize=65536". They apply when it is loaded.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the module is loaded, now and at boot. With absent, the module is also blocked from being loaded.`,
		},
	}
}

// Describe returns the module as the one managed object, which includes its files in /etc/modules-load.d and
// /etc/modprobe.d.
func (Kmod) Describe(params map[string]string) handler.Resource {
	m := module{name: normalizeName(params["module"])}
	o := handler.Object{
		ID:     handler.Claim{Kind: "kmod", Name: params["module"]},
		Params: handler.Replace(params, map[string]string{"module": m.name}, "module"),
		Absent: params["ensure"] == "absent",
		Live:   true,
	}

	if isModule(m.name) {
		o.ID.Name = m.name
		o.Also = []handler.Claim{handler.Path(m.boot(false).path), handler.Path(m.options(false).path)}
	}

	return handler.Manages(o)
}

// Validate reports every missing or invalid parameter.
func (Kmod) Validate(values map[string]string) error {
	_, err := readModule(&handler.Values{Params: values, Raw: true})
	return err
}

type module struct {
	name       string // with underscores, as Linux lists it
	alias      string // the declared name if that is an alias, and otherwise ""
	spelling   string // as declared, because FreeBSD distinguishes hyphens from underscores
	parameters string
	absent     bool
}

var moduleName = regexp.MustCompile(`^\w+$`) // isModule checks the length, because {1,55} is slow to compile

func isModule(name string) bool { return len(name) <= 55 && moduleName.MatchString(name) }

// normalizeName returns a module's name as the kernel lists it.
func normalizeName(name string) string { return strings.ReplaceAll(name, "-", "_") }

func readModule(values *handler.Values) (module, error) {
	var m module
	if v, ok := values.Required("module", "br_netfilter"); ok {
		m.name = normalizeName(v)
		m.spelling = v

		if v[0] == '-' || !isModule(m.name) {
			values.Fail("module", `%s is not the name of a module: write it without path and ".ko", as in "br_netfilter"`,
				values.Show(v))
		}
	}

	m.absent = values.Absent()
	if v, ok := values.Get("parameters"); ok {
		m.parameters = strings.TrimSpace(v)
		switch {
		case m.absent:
			values.Fail("parameters", "an absent module has no parameters: remove parameters, or write ensure: present")
		case m.parameters == "" || strings.ContainsAny(m.parameters, "\n\r\\#\x00"):
			values.Fail("parameters", `%s is not one line of parameters: write them as in "hashsize=65536"`, values.Show(v))
		}
	}

	return m, values.Err()
}

// boot returns the file that loads the module at boot.
func (m module) boot(sensitive bool) config {
	name := cmp.Or(m.alias, m.name)

	c := config{field: "boot", path: "/etc/modules-load.d/keel-" + name + ".conf", text: name, sensitive: sensitive}
	if m.absent {
		c.text = ""
	}

	return c
}

// options returns the file that modprobe reads before it loads the module.
func (m module) options(sensitive bool) config {
	c := config{field: "options", path: "/etc/modprobe.d/keel-" + cmp.Or(m.alias, m.name) + ".conf", sensitive: sensitive}
	switch {
	case m.absent:
		c.text = "install " + m.name + " /bin/false"
	case m.parameters != "":
		c.text = "options " + m.name + " " + m.parameters
	}

	return c
}

// Observe returns the field "options" for the file in /etc/modprobe.d, "boot" for the file that loads the module at
// boot, and "loaded" for the running kernel. FreeBSD has no field "options".
func (Kmod) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	m, err := readModule(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	freebsd, err := rcd.Installed(req.Files)
	if err != nil {
		return nil, nil, err
	}
	if freebsd {
		return freebsdModule{m}.observe(ctx, req)
	}

	m, err = m.resolved(req.Files)
	if err != nil {
		return nil, nil, err
	}

	return m.observe(req)
}

func (m module) observe(req handler.Request) (declared, observed drift.State, err error) {
	runs, err := running(req.Files)
	if err != nil {
		return nil, nil, err
	}

	blacklistFile, blacklistErr := m.blacklist(req.Files)
	overrideFile, overrideErr := m.override(req.Files)
	configErr := cmp.Or(blacklistErr, overrideErr)

	for _, file := range []config{m.options(req.Sensitive), m.boot(req.Sensitive)} {
		want, found := file.observe(req.Files, file.text)
		switch {
		case configErr != nil:
			found.Value = drift.UnknownFrom(configErr)
		case overrideFile != "" && file.field == "options":
			found.Value = "overridden"
			found.Note = overrideFile + " overrides this configuration: remove the module's line there"
		case blacklistFile != "" && file.field == "boot":
			found.Value = "blacklisted"
			found.Note = blacklistFile +
				" blacklists it, so it is not loaded at boot: remove the line, or override that file with an empty " +
				"file of the same name in /etc/modprobe.d"
		}

		declared = append(declared, want)
		observed = append(observed, found)
	}

	loaded := drift.Field{Path: drift.Path{"loaded"}, Value: !m.absent}
	if !runs {
		loaded.Value = drift.Skip{Reason: stopped, Value: loaded.Value}
		return append(declared, loaded), observed, nil
	}

	found := m.loaded(req.Files)
	found.Path = loaded.Path

	if found.Value == true && !m.absent {
		stale, err := m.hasStaleParameters(req.Files)
		if err != nil {
			found.Value = drift.UnknownFrom(err)
		} else if stale {
			found.Value = staleParameters
			found.Note = ""
		}
	}

	return append(declared, loaded), append(observed, found), nil
}

// blacklist returns the modprobe.d file that blacklists the module although it is declared present, or "" if there is
// none. A blacklisted module is not loaded at boot, although an explicit modprobe still loads it.
func (m module) blacklist(files *host.View) (file string, err error) {
	if m.absent {
		return "", nil
	}

	everyFile := func(string) bool { return true }
	err = eachConfigFile(files, "modprobe", everyFile, func(name, text string) {
		for line := range strings.Lines(text) {
			words := strings.Fields(line)
			if len(words) == 2 && words[0] == "blacklist" && normalizeName(words[1]) == m.name {
				file = name
			}
		}
	})

	return file, err
}

// override returns the modprobe.d file that overrides Keel's configuration of the module, or "" if
// there is none.
func (m module) override(files *host.View) (file string, err error) {
	if m.parameters == "" && !m.absent {
		return "", nil
	}

	own := path.Base(m.options(false).path)
	// modprobe uses an option's last value, but the first install command. So search the files
	// after Keel's own for options, and those before it for a module that is declared absent.
	takesPrecedence := func(name string) bool {
		if m.absent {
			return name < own
		}
		return name > own
	}

	err = eachConfigFile(files, "modprobe", takesPrecedence, func(name, text string) {
		unfolded := strings.ReplaceAll(text, "\\\n", "")
		for line := range strings.Lines(unfolded) {
			if m.contradictedBy(line) {
				file = name
			}
		}
	})

	return file, err
}

// contradictedBy reports whether a line of modprobe.d(5) loads a module that is declared absent, or gives a declared
// parameter another value.
func (m module) contradictedBy(line string) bool {
	words := strings.Fields(line)
	if len(words) < 3 || !matchesModule(words[1], m.name) {
		return false
	}

	args := words[2:]
	switch words[0] {
	case "install":
		doesNothing := len(args) == 1 && slices.Contains([]string{"true", "false"}, path.Base(args[0]))
		return m.absent && !doesNothing
	case "options":
		want := parseParameters(m.parameters)
		for key, value := range parseParameters(strings.Join(args, " ")) {
			if declared, ok := want[key]; ok && value != declared {
				return true
			}
		}
	}

	return false
}

func matchesModule(pattern, name string) bool {
	ok, _ := path.Match(normalizeName(pattern), name)
	return ok
}

// parseParameters parses module parameters such as "a=1 b" into a map. A name without a value is a boolean, and gets
// the value "1".
func parseParameters(text string) map[string]string {
	values := map[string]string{}
	for word := range strings.FieldsSeq(text) {
		key, value, _ := strings.Cut(word, "=")
		values[normalizeName(key)] = normalizeBool(value)
	}

	return values
}

func normalizeBool(value string) string {
	switch value {
	case "", "Y", "y":
		return "1"
	case "N", "n":
		return "0"
	default:
		return value
	}
}

// staleParameters is the observed value of "loaded" for a module whose parameters have changed since it was loaded.
const staleParameters = "with its previous parameters"

// marker returns the path of a marker file. The file exists if the module's parameters were changed after the module
// was loaded. It is in /run, so it disappears at the next boot. Keel cannot get this information from sysfs, because
// modules hide some parameters and round others.
func (m module) marker() string { return "/run/keel-kmod/" + m.name }

func (m module) hasStaleParameters(files *host.View) (bool, error) {
	_, err := files.Lstat(m.marker())
	if host.IsMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	return !m.parametersActive(files), nil
}

// parametersActive reports whether sysfs shows every declared parameter with its declared value.
func (m module) parametersActive(files *host.View) bool {
	for key, want := range parseParameters(m.parameters) {
		value, err := files.Read("/sys/module/"+m.name+"/parameters/"+key, maxText)
		if err != nil || normalizeBool(strings.TrimSpace(string(value))) != want {
			return false
		}
	}

	return true
}

// loaded returns the observed field "loaded", which says whether the running kernel has the module. A module that is
// built into the kernel is treated as loaded.
func (m module) loaded(files *host.View) drift.Field {
	list, err := files.Read("/proc/modules", maxText)
	modular := !host.IsMissing(err)
	if err != nil && modular {
		return drift.Field{Value: drift.UnknownFrom(err)}
	}

	for line := range strings.Lines(string(list)) {
		if name, _, _ := strings.Cut(line, " "); name == m.name {
			return drift.Field{Value: true}
		}
	}

	builtIn, err := m.builtIn(files)
	switch {
	case err != nil:
		return drift.Field{Value: drift.UnknownFrom(err)}
	case builtIn && !m.parametersActive(files):
		return drift.Field{
			Value: "built in",
			Note: "modprobe.d does not apply to built-in modules: set " + m.name +
				".PARAMETER on the kernel command line",
		}
	case builtIn:
		return drift.Field{Value: true, Note: "it is built into the kernel, so it cannot be unloaded"}
	case !modular:
		return drift.Field{Value: drift.Unknown{
			Kind: drift.Unsupported,
			Reason: "this kernel has no modules, and does not list " + m.name +
				" as built in: use a kernel that includes it",
		}}
	}

	return drift.Field{Value: false}
}

// builtIn reports whether the module is built into the running kernel. Call it only for a module that /proc/modules
// does not list.
func (m module) builtIn(files *host.View) (bool, error) {
	if _, err := files.Stat("/sys/module/" + m.name); !host.IsMissing(err) {
		return err == nil, err
	}

	release, err := files.Read("/proc/sys/kernel/osrelease", maxText)
	if err != nil {
		return false, err
	}

	list, err := files.Read("/lib/modules/"+strings.TrimSpace(string(release))+"/modules.builtin", maxText)
	if host.IsMissing(err) {
		return false, nil
	}

	return strings.Contains(normalizeName(string(list)), "/"+m.name+".ko"), err
}

// Ensure loads or unloads the module, and writes its configuration files. If modprobe fails to load the module, Ensure
// removes the options file that it has just created.
func (Kmod) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	m, err := readModule(c.Values())
	if err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}

	freebsd, err := rcd.Installed(c.Files)
	if err != nil {
		return false, err
	}
	if freebsd {
		return freebsdModule{m}.ensure(ctx, c)
	}

	m, err = m.resolved(c.Files)
	if err != nil {
		return false, err
	}

	return m.ensure(ctx, c)
}

func (m module) ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	declared, observed, err := m.observe(c.Request)
	if err != nil {
		return false, err
	}

	report := drift.Compare(declared, observed)
	if err := report.Refusal(); err != nil {
		return false, err
	}

	loaded, _ := report.At(drift.Path{"loaded"})
	options, _ := report.At(drift.Path{"options"})
	wrongState := loaded.Verdict == drift.Drift && loaded.Observed != staleParameters
	newParameters := loaded.Observed == true && options.Verdict == drift.Drift

	var reboot error
	switch {
	case wrongState && m.absent:
		// Use rmmod, because modprobe -r would also unload the module's dependencies.
		changed, err = m.probe(ctx, c, "rmmod")
		if isInUse(err) {
			err = nil
			reboot = &handler.RebootRequiredError{Reason: "module " + m.name + " is in use"}
		}
	case wrongState:
		_, err = c.Tree.Remove(m.marker())
	case loaded.Observed == staleParameters, newParameters && !m.parametersActive(c.Files):
		_, err = c.Tree.Put(ctx, m.marker(), strings.NewReader(""), host.Attr{Parents: 0o755})
		reboot = &handler.RebootRequiredError{Reason: "module " + m.name + " is loaded " + staleParameters}
	}
	if err != nil {
		return changed, err
	}

	wroteOptions, err := m.options(c.Sensitive).write(ctx, c.Tree, nil)
	changed = changed || wroteOptions
	if err != nil {
		return changed, err
	}

	if wrongState && !m.absent {
		createdOptions := wroteOptions && options.Observed == nil

		didLoad, err := m.probe(ctx, c, "modprobe")
		if err != nil && !didLoad && createdOptions {
			_, removeErr := c.Tree.Remove(m.options(c.Sensitive).path)
			return removeErr != nil, errors.Join(err, removeErr)
		}

		changed = changed || didLoad
		if err != nil {
			return changed, err
		}
	}

	wroteBoot, err := m.boot(c.Sensitive).write(ctx, c.Tree, nil)
	return changed || wroteBoot, cmp.Or(err, reboot)
}

// isInUse reports whether rmmod failed because something uses the module.
func isInUse(err error) bool {
	exit, ok := errors.AsType[*command.ExitError](err)
	if !ok {
		return false
	}

	return strings.Contains(exit.Stderr, "is in use") || strings.Contains(exit.Stderr, "resource busy")
}

// unload is the shell script that unloads the kernel module $0. During pruning it leaves the module
// loaded until the next boot, because other programs may have started to rely on it.
const unload = `test -n "$` + handler.PruneVariable + `" || ! grep -q "^$0 " /proc/modules || rmmod -- "$0"`

// probe loads or unloads the module with the given program, modprobe or rmmod. It then checks that the module's state
// has changed.
func (m module) probe(ctx context.Context, c handler.Call, program string) (changed bool, err error) {
	undo := []string{"sh", "-c", unload, m.name}
	redo := []string{"modprobe", "--", m.name}

	if m.absent {
		undo, redo = redo, undo // an undo first removes the file that bans the module, which is written later
	}

	if err := c.RecordCommand(ctx, handler.Command{Do: redo, Undo: undo}); err != nil {
		return false, err
	}

	_, failed := c.Run.Run(ctx, command.Cmd{Argv: []string{program, "--", m.name}, Live: true})
	now := m.loaded(c.Files)

	changed = now.Value == !m.absent
	switch {
	case failed != nil:
		return changed, failed
	case !changed:
		return false, fmt.Errorf(
			"loaded: %s succeeded, but module %s did not change state: see its configuration in /etc/modprobe.d",
			program, m.name)
	}

	return true, nil
}
