package packages

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/lazy/regexp"
)

const (
	defaultLockTimeout = "10m"
	defaultTimeout     = "30m"
	maxText            = 200 // bytes of a name or version; a limit inside the expressions would be slow to compile
)

// These expressions ensure that a name or version is never an option, a path or more than one word.
var (
	nameForm    = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9+._-]*$`)
	versionForm = regexp.MustCompile(`^[A-Za-z0-9*][A-Za-z0-9+._~^:,*-]*$`)
)

// A pin is a package and its acceptable versions.
type pin struct {
	name    string
	version string // may contain "*"; empty accepts any version
}

// desired is the declared state of the packages. Keel changes all of them in one transaction, so that they can depend
// on each other's exact versions.
type desired struct {
	packages    []pin
	absent      bool
	latest      bool
	hold        *bool // nil if hold is not declared
	manager     string
	lockTimeout time.Duration // how long to wait for another program's lock
	timeout     time.Duration // of one run of the package manager
	upgrade     *upgrade      // nil unless the resource installs the pending updates
}

// read parses the parameters. The error reports every missing or invalid parameter.
func (h Handler) read(v *handler.Values) (want desired, err error) {
	if _, upgrades := v.Params["upgrade"]; upgrades {
		want.upgrade = readUpgrade(v)
		want.packages = []pin{{name: "dpkg"}} // its State describes the whole database
	} else {
		want.packages = readPins(v)
	}

	for _, key := range []string{"security", "exclude", "newSeries", "noRestart"} {
		if _, set := v.Params[key]; set && want.upgrade == nil {
			v.Fail(key, "requires upgrade")
		}
	}

	ensure, ok := v.Get("ensure")
	want.absent = ensure == "absent"
	want.latest = ensure == "latest"
	if ok && !want.absent && !want.latest && ensure != "present" {
		v.Fail("ensure", `%s is not known: write "present", "absent" or "latest"`, v.Show(ensure))
	}

	names, _ := v.Get("names")
	if strings.Contains(names, "=") && (want.absent || want.latest) {
		v.Fail("names", "a version requires ensure: present")
	}

	_, set := v.Params["version"]
	if set && (want.absent || want.latest) {
		v.Fail("version", "requires ensure: present: remove version, or write ensure: present")
	}

	if _, ok := v.Get("hold"); ok {
		held := v.Flag("hold")
		want.hold = &held

		if held && want.absent {
			v.Fail("hold", `an absent package cannot be held: write hold: "false", or leave hold out`)
		}
	}

	want.manager, _ = v.Get("manager")
	if want.manager != "" {
		if _, err := h.managers.Lookup(want.manager); err != nil {
			v.Fail("manager", "%w", err)
		}
	}

	want.lockTimeout = readDuration(v, "lockTimeout", defaultLockTimeout)
	want.timeout = readDuration(v, "timeout", defaultTimeout)

	return want, v.Err()
}

func readDuration(v *handler.Values, key, defaultText string) time.Duration {
	text, ok := v.Get(key)
	if !ok {
		text = defaultText
	}

	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		v.Fail(key, `%s is not a duration: write one such as "10m"`, v.Show(text))
	}

	return d
}

// readPins returns the declared packages and their versions, from the parameters "name" or "names", and "version".
func readPins(v *handler.Values) (pins []pin) {
	validName := func(s string) bool { return len(s) <= maxText && nameForm.MatchString(s) }
	validVersion := func(s string) bool { return len(s) <= maxText && versionForm.MatchString(s) }

	_, several := v.Params["names"]
	if several {
		if v.Params["name"] != "" || len(handler.List(v.Params["names"])) == 0 {
			v.Fail("names", "must list at least one package, and cannot be combined with name")
		}
	} else if name, ok := v.Required("name", "curl"); ok {
		pins = []pin{{name: name, version: v.Params["version"]}}
		if !validName(name) {
			v.Fail("name",
				"%s is not the name of a package: write one name of letters, digits and + . _ -, or list several in names",
				v.Show(name))
		}
	}

	version, ok := v.Get("version")
	if ok && !validVersion(version) {
		v.Fail("version", "%s is not a version: write it as the package manager does, or leave version out",
			v.Show(version))
	}

	names, _ := v.Get("names")
	for _, word := range handler.List(names) {
		name, own, pinned := strings.Cut(word, "=")
		if !validName(name) || (pinned && !validVersion(own)) {
			v.Fail("names", "%s is not of the form NAME or NAME=VERSION", v.Show(word))
		} else if slices.ContainsFunc(pins, func(p pin) bool { return p.name == name }) {
			v.Fail("names", "%s is listed twice", v.Show(name))
		}

		pins = append(pins, pin{name: name, version: cmp.Or(own, version)})
	}

	return pins
}

// accepts reports whether a version matches the declared one. A declared version without an epoch matches any epoch,
// because not all tools print the epoch. For example, "1.2-3" accepts "2:1.2-3".
func (p pin) accepts(version string) bool {
	_, bare, hasEpoch := strings.Cut(version, ":")
	ignoresEpoch := hasEpoch && !strings.Contains(p.version, ":")
	return p.matches(version) || (ignoresEpoch && p.matches(bare))
}

func (p pin) matches(version string) bool {
	ok, err := path.Match(cmp.Or(p.version, "*"), version)
	return ok && err == nil
}
