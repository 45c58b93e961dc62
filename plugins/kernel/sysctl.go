package kernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/rcd"
)

// Sysctl manages kernel settings.
type Sysctl struct{ handler.AlwaysReversible }

// Name returns "sysctl".
func (Sysctl) Name() string { return "sysctl" }

// Params lists the parameters.
func (Sysctl) Params() []handler.Param {
	return []handler.Param{
		{
			Name: "key",
			Kind: "string",
			Help: `The setting, as in "net.ipv4.ip_forward". If a component contains a dot, separate the components with slashes, as in "net/ipv4/conf/eth0.100/forwarding".`,
		},
		{
			Name: "value",
			Kind: "string",
			Help: `The value as the kernel prints it. Separate several numbers with spaces.`,
		},
		{
			Name: "values",
			Kind: "string",
			Help: `Instead of key and value: one "key = value" per line, as in sysctl.conf.`,
		},
		{
			Name:    "ignoreMissing",
			Policy:  true,
			Kind:    "bool",
			Default: "false",
			Help:    `Whether to skip a key that the running kernel does not have.`,
		},
	}
}

// Describe returns one managed object for each setting. Each object includes the setting's file in /etc/sysctl.d.
func (Sysctl) Describe(params map[string]string) handler.Resource {
	var objects []handler.Object

	for name, value := range assignments(params) {
		o := handler.Object{ID: handler.Claim{Kind: handler.KindSysctl, Name: name}, Live: true}
		if key, err := parseKey(name); err == nil {
			o.ID.Name = key.String()
			o.Also = []handler.Claim{handler.Path(key.file())}
		}

		own := map[string]string{"key": o.ID.Name, "value": normalizeValue(value)}
		o.Params = handler.Replace(params, own, "key", "value", "values")

		objects = append(objects, o)
	}

	return handler.Manages(objects...)
}

// assignments yields the declared keys and values, without validating them.
func assignments(params map[string]string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		if values, ok := params["values"]; !ok || strings.Contains(values, "{{") {
			yield(cmp.Or(values, params["key"]), params["value"])
			return
		}

		for line := range strings.Lines(params["values"]) {
			line = strings.TrimSpace(line)
			key, value, _ := strings.Cut(line, "=")
			isComment := strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";")
			if line == "" || isComment {
				continue
			}

			if !yield(strings.TrimSpace(key), value) {
				return
			}
		}
	}
}

// Validate reports every missing or invalid parameter.
func (Sysctl) Validate(values map[string]string) error {
	_, err := readSysctls(&handler.Values{Params: values, Raw: true})
	return err
}

// A key is the name of a setting, as the components of its path below /proc/sys.
type key []string

var keyName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.:@-]*$`)

// parseKey parses a key that is written with dots or with slashes. As in sysctl(8), whichever character comes first is
// the separator, and the other is part of a name. For example, "net/ipv4/conf/eth0.100/forwarding" and
// "net.ipv4.conf.eth0/100.forwarding" are the same key.
func parseKey(text string) (key, error) {
	if i := strings.IndexAny(text, "./"); i >= 0 && text[i] == '.' {
		text = strings.Map(swapSeparators, text)
	}

	k := key(strings.Split(text, "/"))
	if len(k) < 2 || slices.ContainsFunc(k, func(name string) bool { return !keyName.MatchString(name) }) {
		return nil, errors.New(`is not the name of a kernel setting: write one, as in "net.ipv4.ip_forward"`)
	}

	return k, nil
}

func swapSeparators(r rune) rune {
	switch r {
	case '.':
		return '/'
	case '/':
		return '.'
	}

	return r
}

// String returns the key with dots, or with slashes if a name has a dot.
func (k key) String() string {
	if strings.Contains(strings.Join(k, ""), ".") {
		return strings.Join(k, "/")
	}
	return strings.Join(k, ".")
}

// file returns the path of Keel's file for this key. The prefix 99 makes the system read it after the distribution's
// files.
func (k key) file() string {
	return "/etc/sysctl.d/99-keel-" + strings.Join(k, ".") + ".conf"
}

type sysctl struct {
	key           key
	value         string // with single spaces
	label         string // the prefix of its field paths; set only if it comes from the parameter values
	ignoreMissing bool
}

func readSysctls(v *handler.Values) (list []sysctl, err error) {
	ignoreMissing := v.Flag("ignoreMissing")
	if _, ok := v.Params["values"]; !ok {
		s, err := readSysctl(v)
		s.ignoreMissing = ignoreMissing
		return []sysctl{s}, err
	}

	if v.Params["key"]+v.Params["value"] != "" {
		v.Fail("values", "cannot be combined with key and value")
	}

	if _, ok := v.Get("values"); !ok {
		return nil, v.Err()
	}

	for key, value := range assignments(v.Params) {
		s, err := readSysctl(&handler.Values{
			Params:    map[string]string{"key": key, "value": value},
			Sensitive: v.Sensitive,
		})

		s.label = s.key.String()
		s.ignoreMissing = ignoreMissing

		if err != nil {
			v.Fail("values", `the line with %s is not of the form "net.ipv4.ip_forward = 1"`, v.Show(key))
		} else if slices.ContainsFunc(list, func(other sysctl) bool { return other.label == s.label }) {
			v.Fail("values", "%s is listed twice", s.label)
		}

		list = append(list, s)
	}

	if len(list) == 0 {
		v.Fail("values", "must contain at least one setting")
	}

	return list, v.Err()
}

func readSysctl(values *handler.Values) (sysctl, error) {
	var s sysctl
	if v, ok := values.Required("key", "net.ipv4.ip_forward"); ok {
		k, err := parseKey(v)
		s.key = k

		if err != nil {
			values.Fail("key", "%s %w", values.Show(v), err)
		}
	}

	if v, ok := values.Required("value", "1"); ok {
		s.value = normalizeValue(v)
		if s.value == "" || strings.ContainsAny(strings.TrimSpace(v), "\n\r\x00") {
			values.Fail("value", "is not one line of text: write the value as sysctl prints it")
		}
	}

	return s, values.Err()
}

// normalizeValue returns a value with single spaces. The kernel separates numbers by tabs.
func normalizeValue(value string) string {
	return strings.Join(strings.Fields(value), " ")
}

func (s sysctl) config(sensitive bool) config {
	text := s.key.String() + " = " + s.value
	if text == "kernel.modules_disabled = 0" || text == "kernel.kexec_load_disabled = 0" {
		text = "-" + text // 0 is the default, but writing it fails; "-" makes sysctl ignore the failure
	}

	return config{field: "boot", path: s.key.file(), text: text, sensitive: sensitive}
}

// Observe returns the field "boot" for the value in the configuration files, and "live" for the value in the running
// kernel. If the parameter "values" is used, these fields are nested below the name of each key.
func (Sysctl) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	list, err := readSysctls(req.Values())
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
		declared, observed = observeFreeBSDSysctls(ctx, req, list)
		return declared, observed, nil
	}

	survey, err := surveySysctls(ctx, req, list)
	if err != nil {
		return nil, nil, err
	}

	for _, s := range list {
		want, got := s.observe(ctx, req, survey)
		declared = append(declared, handler.Below(s.label, want)...)
		observed = append(observed, handler.Below(s.label, got)...)
	}

	return declared, observed, nil
}

// A sysctlSurvey holds the running kernel's values and the sysctl configuration files. They are read once, and then
// shared by all settings of one resource.
type sysctlSurvey struct {
	running  bool
	live     map[string]string // the running kernel's values; a key that is missing here is queried separately
	files    []configFile      // in the order in which they are read at boot
	filesErr error
}

type configFile struct {
	name string
	text string
}

func surveySysctls(ctx context.Context, req handler.Request, list []sysctl) (survey sysctlSurvey, err error) {
	survey.running, err = running(req.Files)
	if err != nil {
		return survey, err
	}

	first := list[0].key.file()
	argv := []string{"sysctl", "-e"}
	for _, s := range list {
		first = min(first, s.key.file())
		argv = append(argv, s.key.String())
	}

	readLater := func(name string) bool { return name > path.Base(first) }
	survey.filesErr = eachConfigFile(req.Files, "sysctl", readLater, func(name, text string) {
		survey.files = append(survey.files, configFile{name: name, text: text})
	})

	if !survey.running || len(list) == 1 {
		return survey, nil
	}

	// The error is ignored. A key that this query fails to read is queried again on its own, which gives a precise
	// error.
	out, _ := req.Query.Run(ctx, command.Cmd{Argv: argv, Query: true, Live: true})
	survey.live = map[string]string{}
	for line := range strings.Lines(string(out)) {
		if key, value, ok := strings.Cut(line, " = "); ok {
			survey.live[key] = normalizeValue(survey.live[key] + " " + value)
		}
	}

	return survey, nil
}

func (s sysctl) observe(ctx context.Context, req handler.Request, survey sysctlSurvey) (declared, observed drift.State) {
	boot, found := s.config(req.Sensitive).observe(req.Files, s.value)
	file, value := s.override(survey.files)
	if survey.filesErr != nil {
		found = drift.Field{Path: boot.Path, Value: drift.UnknownFrom(survey.filesErr)}
	} else if file != "" {
		found.Value = displayValue("overridden with "+value, req.Sensitive)
		found.Note = file + " is read later and sets another value: remove the line there"
	}

	live := drift.Field{Path: drift.Path{"live"}, Value: boot.Value}
	if !survey.running {
		live.Value = drift.Skip{Reason: stopped, Value: boot.Value}
		return drift.State{boot, live}, drift.State{found}
	}

	declared = drift.State{boot, live}
	now := drift.Field{Path: live.Path}

	if value := survey.live[s.key.String()]; value != "" {
		now.Value = displayValue(value, req.Sensitive)
		return declared, drift.State{found, now}
	}

	if info, err := req.Files.Stat("/proc/sys/" + strings.Join(s.key, "/")); err == nil && info.IsDir() {
		now.Value = drift.UnknownFrom(fmt.Errorf("%s is a group of settings: name one of them", s.key))
		return declared, drift.State{found, now}
	}

	value, err := s.live(ctx, req.Query)
	switch {
	case err == nil:
		now.Value = cmp.Or(displayValue(value, req.Sensitive), any("(empty)"))
	case s.ignoreMissing && isUnknownKey(err):
		skip := drift.Skip{Reason: "the kernel has no such key", Value: boot.Value}
		return drift.State{{Path: boot.Path, Value: skip}, {Path: live.Path, Value: skip}}, nil
	case s.ignoreMissing: // the file is needed only if the key exists
		found.Value = drift.UnknownFrom(err)
		now.Value = drift.UnknownFrom(err)
	default:
		now.Value = drift.UnknownFrom(err)
	}

	return declared, drift.State{found, now}
}

// isUnknownKey reports whether sysctl failed because the kernel has no such key. It recognises the messages of procps
// and BusyBox.
func isUnknownKey(err error) bool {
	exit, ok := errors.AsType[*command.ExitError](err)
	if !ok {
		return false
	}

	noFile := strings.Contains(exit.Stderr, "cannot stat /proc/sys/") && strings.Contains(exit.Stderr, "No such file")
	return noFile || strings.Contains(exit.Stderr, "is an unknown key")
}

// live returns the setting's value in the running kernel. It runs sysctl instead of reading /proc/sys, because only a
// process in the host's namespaces sees the host's network settings.
func (s sysctl) live(ctx context.Context, run command.Runner) (string, error) {
	out, err := run.Run(ctx, command.Cmd{Argv: []string{"sysctl", "-n", s.key.String()}, Query: true, Live: true})
	if _, exited := errors.AsType[*command.ExitError](err); exited {
		return "", fmt.Errorf("%w: correct the key, or load the module that it belongs to", err)
	}

	return normalizeValue(string(out)), err
}

// override looks for a file that is read after Keel's own and gives the key another value. It returns that file and its
// value. Both are empty if the declared value is the one that takes effect.
func (s sysctl) override(files []configFile) (file, value string) {
	own := path.Base(s.key.file())
	for _, f := range files {
		if f.name != lastSysctl && path.Base(f.name) <= own {
			continue
		}

		if v, ok := s.find(f.text); ok {
			file = f.name
			value = v
		}
	}

	if value == s.value {
		return "", ""
	}

	return file, value
}

// IsSuperseded implements handler.Superseder. It reports whether other files in sysctl.d will give the key the same
// value at the next boot.
func (Sysctl) IsSuperseded(req handler.Request) (bool, error) {
	s, err := readSysctl(req.Values())
	if err != nil {
		return false, err
	}

	if freebsd, err := rcd.Installed(req.Files); err != nil || freebsd {
		return false, err
	}

	isOther := func(name string) bool { return name != path.Base(s.key.file()) }

	atBoot := ""
	err = eachConfigFile(req.Files, "sysctl", isOther, func(_, text string) {
		if value, ok := s.find(text); ok {
			atBoot = value
		}
	})

	return atBoot == s.value, err
}

// find returns the last value that the text of a configuration file assigns to the key.
func (s sysctl) find(text string) (value string, ok bool) {
	for line := range strings.Lines(text) {
		name, v, set := strings.Cut(strings.TrimSpace(line), "=")
		if !set || strings.HasPrefix(name, "#") {
			continue
		}

		k, err := parseKey(strings.TrimSpace(strings.TrimPrefix(name, "-")))
		if err == nil && slices.Equal(k, s.key) {
			value = normalizeValue(v)
			ok = true
		}
	}

	return value, ok
}

// Ensure sets each value in the running kernel, and then writes its file. If the kernel refuses a value, the file is
// not written.
func (Sysctl) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	list, err := readSysctls(c.Values())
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

	return handler.EnsureEach(list, func(s sysctl) (bool, error) {
		if freebsd {
			return freebsdSysctl{s}.ensure(ctx, c)
		}

		return s.ensure(ctx, c)
	})
}

func (s sysctl) ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	c.Query = c.Run // bypass the query cache

	survey, err := surveySysctls(ctx, c.Request, []sysctl{s})
	if err != nil {
		return false, err
	}

	report := drift.Compare(s.observe(ctx, c.Request, survey))
	if err := report.Refusal(); err != nil || report.InSync() {
		return false, err
	}

	live, _ := report.At(drift.Path{"live"})
	loaded := live.Verdict != drift.Drift

	if !loaded && s.lockedUntilReboot(ctx, c.Run) {
		changed, err = s.config(c.Sensitive).write(ctx, c.Tree, nil)
		if err != nil {
			return changed, err
		}

		return changed, &handler.RebootRequiredError{Reason: "the running kernel has locked " + s.key.String()}
	}

	load := func(ctx context.Context, path string) error {
		loaded = true
		moved, err := s.load(ctx, c, path)
		changed = changed || moved

		return err
	}

	check := load
	if loaded {
		check = nil
	}

	wrote, err := s.config(c.Sensitive).write(ctx, c.Tree, check)
	changed = changed || wrote

	if err == nil && !loaded {
		err = load(ctx, s.key.file())
	}

	return changed, err
}

// restoreSysctl is the script that copies the value in the file $1 to the path $0 in /proc/sys. Unlike sysctl(8), it
// can write an empty value. It succeeds if the path is missing, because a module's keys may be gone after a reboot.
const restoreSysctl = `test -e "$0" || exit 0
read -r value <"$1"
test "$(tr '\t' ' ' <"$0")" = "$value" || printf '%s\n' "$value" >"$0"`

// lockedUntilReboot reports whether the declared value is valid, but can only take effect at the next boot. Some
// settings cannot be changed back at run time, such as kernel.modules_disabled once it is 1. The function has a list of
// these settings, because the kernel returns the same error for a locked setting as for an invalid value. See
// Documentation/admin-guide/sysctl/kernel.rst and LSM/Yama.rst.
func (s sysctl) lockedUntilReboot(ctx context.Context, run command.Runner) bool {
	var locked string
	var unreachable []string

	switch s.key.String() {
	case "kernel.modules_disabled", "kernel.kexec_load_disabled":
		locked = "1"
		unreachable = []string{"0"}
	case "kernel.unprivileged_bpf_disabled":
		locked = "1"
		unreachable = []string{"0", "2"}
	case "kernel.yama.ptrace_scope":
		locked = "3"
		unreachable = []string{"0", "1", "2"}
	}

	if !slices.Contains(unreachable, s.value) {
		return false
	}

	value, err := s.live(ctx, run)
	return err == nil && value == locked
}

// load sets the value in the running kernel, and checks the result. The sysctl command reads the value from the given
// file, so that the value does not appear in the process list. If the kernel ends up with a value other than the
// declared one, load restores the old value.
func (s sysctl) load(ctx context.Context, c handler.Call, file string) (changed bool, err error) {
	before, err := s.live(ctx, c.Run)
	if err != nil {
		return false, err
	}

	err = c.RecordCommand(ctx, handler.Command{
		Do:    []string{"sysctl", "-q", "-e", "-p", s.key.file()},
		Undo:  []string{"sh", "-ec", restoreSysctl, "/proc/sys/" + strings.Join(s.key, "/")},
		Input: before + "\n",
	})
	if err != nil {
		return false, err
	}

	_, err = c.Run.Run(ctx, command.Cmd{Argv: []string{"sysctl", "-p", file}, Live: true})
	ctx = context.WithoutCancel(ctx) // the value may be set, so verify it or roll it back

	now, readErr := s.live(ctx, c.Run)
	switch {
	case readErr != nil:
		return err == nil, cmp.Or(err, readErr)
	case err != nil:
		// The failed command may still have changed the value.
	case now == s.value:
		return now != before, nil
	case c.Sensitive:
		err = fmt.Errorf("live: after sysctl set %s, the kernel has another value", s.key)
	default:
		err = fmt.Errorf(
			"live: after sysctl set %s to %q, the kernel has %q: declare a value that the kernel accepts unchanged",
			s.key, s.value, now)
	}

	if now == before {
		return false, err
	}

	if restoreErr := s.restore(ctx, c.Run, before); restoreErr != nil {
		return true, fmt.Errorf("%w; the old value could not be restored: %w", err, restoreErr)
	}

	return false, err
}

// restore sets the key back to value in the running kernel. It returns an error unless the kernel then reports that
// value.
func (s sysctl) restore(ctx context.Context, run command.Runner, value string) error {
	_, setErr := run.Run(ctx, command.Cmd{
		Argv:  []string{"sysctl", "-p", "-"},
		Stdin: []byte(s.key.String() + " = " + value + "\n"),
		Live:  true,
	})

	now, readErr := s.live(ctx, run)
	if readErr == nil && now == value {
		return nil
	}

	return cmp.Or(setErr, readErr, errors.New("the kernel reports a different value"))
}
