package packages

import (
	"cmp"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/tlspu/keel/core/handler"
)

const (
	defaultLockTimeout = "10m"
	maxText            = 200 // bytes of a name or version; in the expressions it would make them slow to compile
)

// A match is never an option, a path or more than one word.
var (
	nameForm    = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9+._-]*$`)
	versionForm = regexp.MustCompile(`^[A-Za-z0-9*][A-Za-z0-9+._~^:*-]*$`)
)

// desired is the declared state of a package.
type desired struct {
	name           string
	version        string // may hold "*"; empty: any
	absent, latest bool
	hold           *bool // nil: not named
	manager        string
	lockTimeout    time.Duration // how long to wait for another program's lock
}

// read names every missing or invalid parameter.
func (h Handler) read(v *handler.Values) (w desired, err error) {
	if name, ok := v.Required("name", "curl"); ok {
		if w.name = name; len(name) > maxText || !nameForm.MatchString(name) {
			v.Fail("name", "%s is not the name of a package: write one name of letters, digits and + . _ -, and the packages of a group one by one", v.Show(name))
		}
	}
	ensure, ok := v.Get("ensure")
	w.absent, w.latest = ensure == "absent", ensure == "latest"
	if ok && !w.absent && !w.latest && ensure != "present" {
		v.Fail("ensure", `%s is not known: write "present", "absent" or "latest"`, v.Show(ensure))
	}
	if version, ok := v.Get("version"); ok {
		if w.version = version; len(version) > maxText || !versionForm.MatchString(version) {
			v.Fail("version", "%s is not a version: write it as the package manager does, or leave version out", v.Show(version))
		}
	}
	if _, set := v.Params["version"]; set && (w.absent || w.latest) {
		v.Fail("version", "requires ensure: present: remove version, or write ensure: present")
	}
	if _, ok := v.Get("hold"); ok {
		held := v.Flag("hold")
		if w.hold = &held; held && w.absent {
			v.Fail("hold", `an absent package cannot be held: write hold: "false", or leave hold out`)
		}
	}
	if w.manager, _ = v.Get("manager"); w.manager != "" {
		if _, err := h.managers.Lookup(w.manager); err != nil {
			v.Fail("manager", "%w", err)
		}
	}
	timeout, ok := v.Get("lockTimeout")
	if !ok {
		timeout = defaultLockTimeout
	}
	if w.lockTimeout, err = time.ParseDuration(timeout); err != nil || w.lockTimeout <= 0 {
		v.Fail("lockTimeout", `%s is not a duration: write one such as "10m"`, v.Show(timeout))
	}
	return w, v.Err()
}

// accepts reports whether a version is as requested. An epoch that is left out matches
// any, since not all that print versions print it.
func (w desired) accepts(version string) bool {
	_, bare, epoch := strings.Cut(version, ":")
	return w.matches(version) || epoch && !strings.Contains(w.version, ":") && w.matches(bare)
}

func (w desired) matches(version string) bool {
	ok, err := path.Match(cmp.Or(w.version, "*"), version)
	return ok && err == nil
}
