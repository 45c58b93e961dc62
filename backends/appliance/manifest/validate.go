package manifest

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// MaxCycles is the largest number of poll cycles over which Monit can count failures or restarts.
const MaxCycles = 64

const (
	firstBootDir = "/usr/lib/inithooks/firstboot.d"
	engines      = "mariadb postgresql redis opensearch elasticsearch s3"
)

var (
	manifestName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,31}$`)
	itemName     = regexp.MustCompile(`^[a-z][a-z0-9_-]*$`)
	variableName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)
	unitName     = regexp.MustCompile(`^\w[\w:.-]*(@[\w:.-]+)?\.service$`)
	oneLine      = regexp.MustCompile(`^[^\n]*\S[^\n]*$`)
	requestPath  = regexp.MustCompile(`^/[^\s"'\\]*$`)
	constraint   = regexp.MustCompile(`^((<<|<=|=|>=|>>) ?[0-9][\w.+:~-]*(, ?|$))*$`)
)

// A validator checks one manifest and the files that the manifest refers to. Its methods collect all problems instead
// of stopping at the first one.
type validator struct {
	*Manifest
	host     observe.Inspector
	problems document.Problems
}

func key(names ...string) document.Path { return names }

func (v *validator) require(ok bool, at document.Path, format string, args ...any) {
	if !ok {
		v.problems.Add(at, format, args...)
	}
}

func (v *validator) match(at document.Path, value string, pattern *regexp.Regexp) {
	v.require(pattern.MatchString(value), at, "must match %s", pattern)
}

// oneOf records a problem unless value is one of the space-separated choices.
func (v *validator) oneOf(at document.Path, value, choices string) {
	valid := strings.Fields(choices)
	v.require(slices.Contains(valid, value), at, "must be one of %s", strings.Join(valid, ", "))
}

func (v *validator) between(at document.Path, n, low, high int) {
	v.require(low <= n && n <= high, at, "must be from %d to %d", low, high)
}

func (v *validator) absolute(at document.Path, name string) {
	v.require(path.IsAbs(name) && path.Clean(name) == name, at, "must be a normalized absolute path")
}

func (v *validator) command(at document.Path, argv []string) {
	v.require(len(argv) > 0 && path.IsAbs(argv[0]), at, "must start with an absolute path")
}

func (v *validator) decode(at document.Path, value *document.Value, into any) {
	for _, p := range (document.Decoder{}).Decode(value, into) {
		v.problems.Add(slices.Concat(at, p.Path), "%s", p.Reason)
	}
}

func (v *validator) validate() {
	v.require(v.Version == 1, key("manifest_version"), "must be 1: this version of keel supports no other manifest format")
	v.oneOf(key("kind"), v.Kind, "overlay appliance")
	v.match(key("name"), v.Name, manifestName)
	v.require(v.Name+".yaml" == path.Base(v.Source), key("name"), "must equal the file name without .yaml")
	v.require(oneLine.MatchString(v.Title), key("title"), "must be one non-empty line")
	v.require(oneLine.MatchString(v.Summary), key("summary"), "must be one non-empty line")

	keysOfKind := map[string]string{
		Overlay:   "requires provides data screen hooks.state",
		Appliance: "base overlays options " + applicationKeys,
	}
	for kind, keys := range keysOfKind {
		for name := range strings.FieldsSeq(keys) {
			v.require(v.Kind == kind || !v.has(name), strings.Split(name, "."), "is only valid in an %s manifest", kind)
		}
	}

	for i := range v.Processes {
		v.process(key("processes").Item(i), &v.Processes[i])
	}

	for i, c := range v.Checks {
		v.check(key("checks").Item(i), c)
	}

	for i, s := range v.Secrets {
		at := key("secrets").Item(i)
		v.match(at.Key("name"), s.Name, variableName)
		v.oneOf(at.Key("generate"), s.Generate, "allowed required never")
		v.require(!s.Shared || s.Generate != "never", at.Key("shared"), "requires generate: allowed or required")
	}

	for i, hook := range v.Hooks.FirstBoot {
		if !path.IsAbs(hook) {
			hook = firstBootDir + "/" + hook
		}

		v.problems.Check(key("hooks", "first_boot").Item(i), CheckHook(v.host, firstBootDir, hook))
	}

	if v.Kind == Overlay {
		v.overlay()
	} else {
		v.appliance()
	}

	v.problems.Check(nil, checkUnique([]*Manifest{v.Manifest}))
}

func (v *validator) overlay() {
	for i, name := range v.Requires {
		v.require(slices.Index(v.Requires, name) == i, key("requires").Item(i), "is listed twice")
	}

	if v.has("provides") {
		v.oneOf(key("provides", "engine"), v.Provides.Engine, engines)
	}
	if v.has("screen") {
		v.absolute(key("screen"), v.Screen)
	}

	for i, d := range v.Data {
		at := key("data").Item(i)
		v.absolute(at.Key("path"), d.Path)
		v.oneOf(at.Key("replication"), d.Replication, "native none")
		v.oneOf(at.Key("backup"), d.Backup, "dump files none")

		canDump := v.Provides.Engine == "mariadb" || v.Provides.Engine == "postgresql"
		v.require(d.Backup != "dump" || canDump, at.Key("backup"),
			"dump requires provides.engine mariadb or postgresql")

		for _, other := range v.Data[:i] {
			v.require(!nested(d.Path, other.Path), at.Key("path"), "overlaps %s", other.Path)
		}
	}

	if hook := v.Hooks.State; hook != nil {
		at := key("hooks", "state")
		v.require(hook.Path == v.HookDir()+"/state", at.Key("path"), "must be %s/state", v.HookDir())
		v.problems.Check(at.Key("path"), CheckHook(v.host, v.HookDir(), hook.Path))

		if hook.Timeout != nil {
			v.between(at.Key("timeout"), *hook.Timeout, 1, 600)
		}
	}

	v.problems.Check(key("checks"), checkProcesses(v.Manifest, []*Manifest{v.Manifest}))
}

func (v *validator) appliance() {
	isCore := v.Name == "core"
	validBase := v.Base != "" && (v.Base == "none") == isCore
	v.require(validBase, key("base"), "must be none for core, and an installed appliance for all others")

	for name, ref := range v.Overlays {
		for _, mode := range Modes() {
			v.oneOf(key("overlays", name, mode), ref.In(mode), "enabled disabled ask")
		}

		v.require(constraint.MatchString(ref.Version), key("overlays", name, "version"),
			"must be a Debian version constraint such as >= 1.2")
	}

	for i, o := range v.Options {
		v.option(key("options").Item(i), o)
	}

	v.application()
}

func (v *validator) option(at document.Path, o Option) {
	v.match(at.Key("name"), o.Name, variableName)
	v.oneOf(at.Key("type"), o.Type, "string integer boolean enum")

	_, err := regexp.Compile(o.Pattern)
	v.problems.Check(at.Key("pattern"), err)
	v.require(o.Pattern == "" || o.Type == "string", at.Key("pattern"), "requires type string")

	hasValues := len(o.Values) > 0
	isEnum := o.Type == "enum"
	v.require(hasValues == isEnum, at.Key("values"), "is required for type enum and invalid otherwise")

	for i, value := range o.Values {
		unique := slices.Index(o.Values, value) == i
		v.require(value != "" && unique, at.Key("values").Item(i), "must be non-empty and unique")
	}

	if o.Default != nil {
		v.problems.Check(at.Key("default"), o.check(o.Default))
	}
}

// check returns an error if v does not fit the option's type, list of values or pattern.
func (o Option) check(v *document.Value) error {
	value, _ := v.Scalar()
	_, integer := value.(int64)
	_, boolean := value.(bool)
	matches, _ := regexp.MatchString("^(?:"+o.Pattern+")$", v.Text)

	switch {
	case o.Type == "integer" && !integer, o.Type == "boolean" && !boolean, o.Type == "string" && !v.IsString():
		return fmt.Errorf("must be of type %s", o.Type)
	case o.Type == "enum" && !slices.Contains(o.Values, v.Text):
		return fmt.Errorf("must be one of %s", strings.Join(o.Values, ", "))
	case o.Pattern != "" && !matches:
		return fmt.Errorf("must match %s", o.Pattern)
	}

	return nil
}

func (v *validator) process(at document.Path, p *Process) {
	v.match(at.Key("name"), p.Name, itemName)
	v.unit(at.Key("unit"), p.Unit)

	for i, l := range p.Listen {
		at := at.Key("listen").Item(i)
		v.between(at.Key("port"), l.Port, 1, 65535)
		v.oneOf(at.Key("protocol"), l.Protocol, "tcp udp")
		v.oneOf(at.Key("expose"), l.Expose, "loopback mesh public")

		if l.Address != "" {
			v.oneOf(at.Key("address"), l.Address, "::1 127.0.0.1")
			v.require(l.Expose == Loopback, at.Key("address"), "requires expose: loopback")
		}
	}

	v.restart(at.Key("restart"), p)
}

// restart validates the "restart" key of a process, and stores in p.Limit how often Monit may restart the process. The
// default is 3 attempts within 5 poll cycles, and "never" results in a nil limit.
func (v *validator) restart(at document.Path, p *Process) {
	p.Limit = &RestartLimit{Attempts: 3, WithinCycles: 5}
	if p.Restart == nil {
		return
	}

	if p.Restart.Text == "never" {
		p.Limit = nil
		return
	}

	v.decode(at, p.Restart, p.Limit)
	v.between(at.Key("within_cycles"), p.Limit.WithinCycles, 1, MaxCycles)
	v.between(at.Key("attempts"), p.Limit.Attempts, 1, p.Limit.WithinCycles)
}

// unit records a problem unless the unit name is valid and the unit is installed. A unit file, a template for the unit,
// or an executable init script satisfies the check.
func (v *validator) unit(at document.Path, unit string) {
	if !unitName.MatchString(unit) || len(unit) > 255 {
		v.problems.Add(at, "must be a unit name that ends in .service")
		return
	}

	template := unit
	if prefix, _, ok := strings.Cut(unit, "@"); ok {
		template = prefix + "@.service"
	}

	for _, dir := range []string{"/etc", "/usr/lib", "/lib"} {
		found, _ := v.host.Exists(dir+"/systemd/system/"+unit, dir+"/systemd/system/"+template)
		if found {
			return
		}
	}

	script, err := v.host.Files.Stat("/etc/init.d/" + strings.TrimSuffix(unit, ".service"))
	executable := err == nil && script.Mode().IsRegular() && script.Mode()&0o100 != 0
	v.require(executable, at, "%s is not installed", unit)
}

func (v *validator) check(at document.Path, c Check) {
	v.match(at.Key("name"), c.Name, itemName)
	v.oneOf(at.Key("type"), c.Type, "http tcp protocol command")
	v.oneOf(at.Key("on_failure"), c.OnFailure, "restart alert")
	v.require(c.OnFailure != "restart" || c.Process != "", at.Key("on_failure"), "restart requires the key process, "+
		"which names the process to restart")
	v.require(c.EveryCycles == nil || *c.EveryCycles > 0, at.Key("every_cycles"), "must be greater than 0")

	if c.Type == "command" {
		v.command(at.Key("command"), c.Command)
		v.require(c.Address == "" && c.Port == 0, at, "address and port are not valid for type command")
	} else {
		v.oneOf(at.Key("address"), c.Address, "loopback mesh")
		v.between(at.Key("port"), c.Port, 1, 65535)
		v.require(c.Command == nil, at.Key("command"), "requires type command")
	}

	if c.Type == "http" {
		v.match(at.Key("path"), c.Path, requestPath)
		v.between(at.Key("expect"), c.Expect, 100, 599)
	} else {
		v.require(c.Path == "" && c.Expect == 0 && !c.TLS, at, "path, expect and tls require type http")
	}

	if c.Type == "protocol" {
		v.oneOf(at.Key("protocol"), c.Protocol, "mysql pgsql redis ssh smtp")
	} else {
		v.require(c.Protocol == "", at.Key("protocol"), "requires type protocol")
	}
}

// CheckHook returns an error unless the hook is an executable file inside the given directory, and only root can modify
// or replace it.
//
// The owner of the root directory is trusted like root. This allows an unprivileged user to check their own copy of a
// root file system.
func CheckHook(insp observe.Inspector, dir, file string) error {
	target := insp.ResolveLinks(file)
	base := insp.ResolveLinks(dir)
	if path.Clean(file) != file || !within(target, base) {
		return fmt.Errorf("hook %s must be inside %s", file, dir)
	}

	root, err := insp.Files.Stat("/")
	if err != nil {
		return err
	}

	for name := target; name != "/" && within(name, base); name = path.Dir(name) {
		info, err := insp.Files.Stat(name)
		if err != nil {
			return err
		}

		executable := info.Mode().IsRegular() && info.Mode()&0o100 != 0
		ownedByRoot := info.UID == 0 || info.UID == root.UID
		writableByOthers := info.Mode()&0o022 != 0 || info.ACL

		switch {
		case name == target && !executable:
			return fmt.Errorf("hook %s must be an executable file", file)
		case !ownedByRoot || writableByOthers:
			return fmt.Errorf("%s must be owned by root and not writable by others", name)
		}
	}

	return nil
}

// within reports whether the path name is dir itself or lies below dir.
func within(name, dir string) bool { return strings.HasPrefix(name+"/", dir+"/") }

// nested reports whether the paths are equal or one lies below the other.
func nested(a, b string) bool { return a == "/" || b == "/" || within(a, b) || within(b, a) }
