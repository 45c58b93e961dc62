package kernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Sysctl manages one kernel setting.
type Sysctl struct{}

// Name returns "sysctl".
func (Sysctl) Name() string { return "sysctl" }

// Params lists the parameters.
func (Sysctl) Params() []handler.Param {
	return []handler.Param{
		{Name: "key", Kind: "string", Required: true,
			Help: `The setting, as in "net.ipv4.ip_forward". With a dot in a name write slashes, as in "net/ipv4/conf/eth0.100/forwarding".`},
		{Name: "value", Kind: "string", Required: true,
			Help: `The value as the kernel prints it. Several numbers have spaces between them.`},
	}
}

// Claims returns the setting and its file.
func (Sysctl) Claims(params map[string]string) []string {
	key, err := parseKey(params["key"])
	if err != nil {
		return []string{"sysctl:" + params["key"]}
	}
	return []string{"sysctl:" + key.String(), "path:" + key.file()}
}

// Validate names every missing or invalid parameter.
func (Sysctl) Validate(values map[string]string) error {
	_, err := readSysctl(&handler.Values{Params: values, Raw: true})
	return err
}

// A key is a setting's path below /proc/sys.
type key []string

var keyName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.:@-]*$`)

// parseKey reads a key in both spellings. The first separator decides, as for sysctl:
// the other character is then part of a name.
func parseKey(text string) (key, error) {
	if i := strings.IndexAny(text, "./"); i >= 0 && text[i] == '.' {
		text = strings.NewReplacer(".", "/", "/", ".").Replace(text)
	}
	k := key(strings.Split(text, "/"))
	if len(k) < 2 || slices.ContainsFunc(k, func(name string) bool { return !keyName.MatchString(name) }) {
		return nil, errors.New(`is not the name of a kernel setting: write one, as in "net.ipv4.ip_forward"`)
	}
	return k, nil
}

// String returns the key with dots, or with slashes if a name has a dot.
func (k key) String() string {
	if strings.Contains(strings.Join(k, ""), ".") {
		return strings.Join(k, "/")
	}
	return strings.Join(k, ".")
}

// file returns the path of the file for this key. It is read after those of the
// distribution.
func (k key) file() string { return "/etc/sysctl.d/99-keel-" + strings.Join(k, ".") + ".conf" }

type sysctl struct {
	key   key
	value string // with single spaces
}

func readSysctl(p *handler.Values) (sysctl, error) {
	var s sysctl
	if v, ok := p.Required("key", "net.ipv4.ip_forward"); ok {
		k, err := parseKey(v)
		if s.key = k; err != nil {
			p.Fail("key", "%s %w", p.Show(v), err)
		}
	}
	if v, ok := p.Required("value", "1"); ok {
		if s.value = normalizeValue(v); s.value == "" || strings.ContainsAny(strings.TrimSpace(v), "\n\r\x00") {
			p.Fail("value", "is not one line of text: write the value as sysctl prints it")
		}
	}
	return s, p.Err()
}

// normalizeValue returns a value with single spaces. The kernel separates numbers by tabs.
func normalizeValue(value string) string { return strings.Join(strings.Fields(value), " ") }

func (s sysctl) config(sensitive bool) config {
	text := s.key.String() + " = " + s.value
	if text == "kernel.modules_disabled = 0" || text == "kernel.kexec_load_disabled = 0" {
		text = "-" + text // 0 is the default, but writing it fails; "-" makes that harmless
	}
	return config{field: "boot", path: s.key.file(), text: text, sensitive: sensitive}
}

// Observe returns the fields "boot" and "live": the value in the files, and that of the
// running kernel.
func (Sysctl) Observe(ctx context.Context, l handler.Request) (declared, observed drift.State, err error) {
	s, err := readSysctl(l.Values())
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return nil, nil, err
	}
	return s.observe(ctx, l)
}

func (s sysctl) observe(ctx context.Context, l handler.Request) (declared, observed drift.State, err error) {
	runs, err := running(l.Files)
	if err != nil {
		return nil, nil, err
	}
	boot, found := s.config(l.Sensitive).observe(l.Files, s.value)
	if file, value, err := s.override(l.Files); err != nil {
		found = drift.Field{Path: boot.Path, Value: drift.UnknownFrom(err)}
	} else if file != "" {
		found.Value = displayValue("overridden with "+value, l.Sensitive)
		found.Note = file + " is read later and sets another value: remove the line there"
	}
	live := drift.Field{Path: drift.Path{"live"}, Value: boot.Value}
	if !runs {
		live.Value = drift.Skip{Reason: stopped, Value: boot.Value}
		return drift.State{boot, live}, drift.State{found}, nil
	}
	now := drift.Field{Path: live.Path}
	if info, err := l.Files.Stat("/proc/sys/" + strings.Join(s.key, "/")); err == nil && info.IsDir() {
		now.Value = drift.UnknownFrom(fmt.Errorf("%s is a group of settings: name one of them", s.key))
	} else if value, err := s.live(ctx, l.Query); err != nil {
		now.Value = drift.UnknownFrom(err)
	} else {
		now.Value = cmp.Or(displayValue(value, l.Sensitive), any("(empty)"))
	}
	return drift.State{boot, live}, drift.State{found, now}, nil
}

// live returns the value of the running kernel. Only a command in the host's namespaces
// sees its network settings.
func (s sysctl) live(ctx context.Context, run command.Runner) (string, error) {
	out, err := run.Run(ctx, command.Cmd{Argv: []string{"sysctl", "-n", s.key.String()}, Query: true, Live: true})
	if exit := new(command.ExitError); errors.As(err, &exit) {
		return "", fmt.Errorf("%w: correct the key, or load the module that it belongs to", err)
	}
	return normalizeValue(string(out)), err
}

// override returns the file that gives the key another value after this one, if any.
func (s sysctl) override(files *host.View) (file, value string, err error) {
	err = eachConfigFile(files, "sysctl", func(name string) bool { return name > path.Base(s.key.file()) }, func(name, text string) {
		if v, ok := s.find(text); ok {
			file, value = name, v
		}
	})
	if value == s.value {
		return "", "", err
	}
	return file, value, err
}

// find returns the last value that a file gives the key.
func (s sysctl) find(text string) (value string, ok bool) {
	for line := range strings.Lines(text) {
		name, v, set := strings.Cut(strings.TrimSpace(line), "=")
		k, err := parseKey(strings.TrimSpace(strings.TrimPrefix(name, "-")))
		if set && err == nil && slices.Equal(k, s.key) {
			value, ok = normalizeValue(v), true
		}
	}
	return value, ok
}

// Ensure sets the value in the running kernel and then writes the file. A value that
// the kernel refuses changes nothing.
func (Sysctl) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	s, err := readSysctl(c.Values())
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return false, err
	}
	l := c.Request
	l.Query = c.Run // without a cache
	declared, observed, err := s.observe(ctx, l)
	if err := cmp.Or(err, drift.Compare(declared, observed).Refusal()); err != nil {
		return false, err
	}
	loaded := true
	if f, _ := drift.Compare(declared, observed).At(drift.Path{"live"}); f.Verdict == drift.Drift {
		loaded = false
	}
	if !loaded && s.lockedUntilReboot(ctx, c.Run) {
		changed, err = s.config(c.Sensitive).write(ctx, c.Tree, nil)
		return changed, cmp.Or(err, error(&handler.RebootRequiredError{Reason: "the running kernel has locked " + s.key.String()}))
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
	if changed = changed || wrote; err == nil && !loaded {
		err = load(ctx, s.key.file())
	}
	return changed, err
}

// lockedUntilReboot reports whether the setting is in a state that the kernel never leaves,
// and the declared value is valid at boot. The kernel's error cannot tell, because it is the
// same for an invalid value. See Documentation/admin-guide/sysctl/kernel.rst and LSM/Yama.rst.
func (s sysctl) lockedUntilReboot(ctx context.Context, run command.Runner) bool {
	oneWay := map[string]struct {
		locked string
		others []string
	}{
		"kernel.modules_disabled":          {"1", []string{"0"}},
		"kernel.kexec_load_disabled":       {"1", []string{"0"}},
		"kernel.unprivileged_bpf_disabled": {"1", []string{"0", "2"}},
		"kernel.yama.ptrace_scope":         {"3", []string{"0", "1", "2"}},
	}[s.key.String()]
	if !slices.Contains(oneWay.others, s.value) {
		return false
	}
	value, err := s.live(ctx, run)
	return err == nil && value == oneWay.locked
}

// load sets the value from a file, so that it is in no argument, and checks it. After an
// error the kernel has the old value again.
func (s sysctl) load(ctx context.Context, c handler.Call, file string) (changed bool, err error) {
	before, err := s.live(ctx, c.Run)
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
	case now == s.value:
		return now != before, nil
	case c.Sensitive:
		err = fmt.Errorf("live: after sysctl set %s, the kernel has another value", s.key)
	default:
		err = fmt.Errorf("live: after sysctl set %s to %q, the kernel has %q: declare a value that the kernel accepts unchanged", s.key, s.value, now)
	}
	if now == before {
		return false, err
	}
	old := command.Cmd{Argv: []string{"sysctl", "-p", "-"}, Stdin: []byte(s.key.String() + " = " + before + "\n"), Live: true}
	_, failed := c.Run.Run(ctx, old)
	if now, readErr = s.live(ctx, c.Run); now != before || readErr != nil {
		return true, fmt.Errorf("%w; the old value could not be restored: %w", err, cmp.Or(failed, readErr, errors.New("the kernel reports a different value")))
	}
	return false, err
}
