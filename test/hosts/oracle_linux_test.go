package hosts

import (
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/test/support/hosttest"
)

// An oracle knows what people have done to a host, and nothing of how Keel works.
type oracle struct {
	h *host

	logins []*loginStory // all that were ever issued
	// edits has the file of each line that someone has added, and passwords the hashes that users have set.
	edits     map[string]string
	passwords map[string]string
	guests    map[string]string // the accounts that Keel was never told about
	parts     []string          // what others have added to each of sharedFiles
	version   string            // of the package

	checked  string // the state that was checked last
	accounts string // the same for the account files
}

type loginStory struct {
	login
	listed        bool
	revoked       bool
	revokedByKeel bool // at any time
}

// An event says who has made the last step.
type event struct {
	byKeel bool
	undo   bool
	forced bool
}

func newOracle(h *host) *oracle {
	o := &oracle{h: h, edits: map[string]string{}, passwords: map[string]string{}, guests: map[string]string{}}
	o.version = h.read(program)
	o.issue("admin")
	o.check(event{})

	return o
}

// issue returns the number of a new key.
func (o *oracle) issue(user string) int {
	o.logins = append(o.logins, &loginStory{login: login{user: user, key: len(o.logins)}})
	return len(o.logins) - 1
}

// account describes a user with her password and groups.
func (o *oracle) account(user string) string {
	var groups []string

	for _, name := range []string{"sudo", "adm"} {
		if slices.Contains(strings.Split(o.h.entry("/etc/group", name)[3], ","), user) {
			groups = append(groups, name)
		}
	}

	return fmt.Sprintln(o.h.entry("/etc/passwd", user), o.h.entry("/etc/shadow", user), o.h.entry("/etc/group", user), groups)
}

// state describes all that the documents can change.
func (o *oracle) state() string {
	state := o.account("admin") + o.account("dana") + fmt.Sprintln(o.h.entry("/etc/group", "web"))

	for _, file := range append([]string{program, allowUsers, "/etc/sudoers.d/dana", keysOf("admin"), keysOf("dana")}, edited...) {
		if info, err := os.Stat(o.h.root() + file); err == nil {
			state += fmt.Sprintln(file, info.Mode(), o.h.read(file))
		}
	}

	for _, file := range slices.Sorted(maps.Keys(sharedFiles)) {
		state += o.h.read(file)
	}

	return state
}

func (o *oracle) hasAdministrator() bool {
	return slices.ContainsFunc(o.logins, func(l *loginStory) bool { return o.h.lists(l.login) && o.h.administers(l.login) })
}

func (o *oracle) check(e event) {
	if !o.hasAdministrator() {
		o.h.t.Fatalf("no administrator can log in:\n%s", o.state())
	}

	o.checkAccounts(e)

	if state := o.state(); state != o.checked {
		o.checked = state
		o.checkKeys(e)
		o.checkEdits(e)
		o.checkParts()
	}
}

func (o *oracle) checkKeys(e event) {
	declared := o.h.read(instance)
	for _, name := range names {
		declared += o.h.read(documents + "/" + name + ".yaml")
		declared += revision(o.h, name)
	}

	for _, l := range o.logins {
		listed := o.h.lists(l.login)
		isDeclared := strings.Contains(declared, strings.TrimSpace(hosttest.Key(l.key)))
		isAskedFor := isDeclared || e.forced || (e.undo && l.revokedByKeel)

		switch {
		case l.listed && !listed:
			l.revoked = true
			l.revokedByKeel = l.revokedByKeel || e.byKeel
		case listed && isAskedFor:
			l.revoked = false
		}

		l.listed = listed

		if l.revoked && (listed || o.h.admits(l.login)) {
			o.h.t.Fatalf("the revoked key %d of %s is back", l.key, l.user)
		}
	}
}

// revision returns the keys that an agent keeps enforcing after a failed rollout.
func revision(h *host, name string) (keys string) {
	for _, match := range storedKeys.FindAllStringSubmatch(h.read("/var/lib/keel/rollout/"+name+"/state"), -1) {
		text, _ := base64.StdEncoding.DecodeString(match[1])
		keys += string(text)
	}

	return keys
}

var storedKeys = regexp.MustCompile(`"authorizedKeys":"([^"]*)"`)

func (o *oracle) checkAccounts(e event) {
	files := o.h.read("/etc/passwd") + o.h.read("/etc/shadow") + o.h.read("/etc/group") + o.h.read("/etc/gshadow")
	if files == o.accounts {
		return
	}

	o.accounts = files
	o.h.must("pwck -qr; exec grpck -r")

	for guest, want := range o.guests {
		if got := o.account(guest); got != want {
			o.h.t.Fatalf("%s was %s and is %s", guest, want, got)
		}
	}

	for user, want := range o.passwords {
		switch entry := o.h.entry("/etc/shadow", user); {
		case entry == nil, e.forced:
			delete(o.passwords, user)
		case strings.TrimPrefix(entry[1], "!") != want:
			o.h.t.Fatalf("%s has lost her password", user)
		}
	}
}

// checkParts allows no loss at all, not even by force.
func (o *oracle) checkParts() {
	for file := range sharedFiles {
		gates := o.h.settings(file).Gates

		for _, name := range o.parts {
			if !gates[name] {
				o.h.t.Fatalf("%s has lost %s:\n%s", file, name, o.h.read(file))
			}
		}
	}
}

func (o *oracle) checkEdits(e event) {
	for line, file := range o.edits {
		if strings.Contains(o.h.read(file), line) {
			continue
		}

		o.h.expect("history --show-private "+file, 0, "-"+line)
		delete(o.edits, line)
	}

	if now := o.h.read(program); e.undo && strings.HasPrefix(now, "version") {
		o.version = now
	} else if now != "patched\n" && now != o.version {
		o.h.t.Fatalf("the package is at %s but its program has %q", o.version, now)
	}
}
