package hosts

import (
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/test/hosttest"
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
	j := &oracle{h: h, edits: map[string]string{}, passwords: map[string]string{}, guests: map[string]string{}}
	j.version = h.read(program)
	j.issue("admin")
	j.check(event{})

	return j
}

// issue returns the number of a new key.
func (j *oracle) issue(user string) int {
	j.logins = append(j.logins, &loginStory{login: login{user: user, key: len(j.logins)}})
	return len(j.logins) - 1
}

// account describes a user with her password and groups.
func (j *oracle) account(user string) string {
	var groups []string

	for _, name := range []string{"sudo", "adm"} {
		if slices.Contains(strings.Split(j.h.entry("/etc/group", name)[3], ","), user) {
			groups = append(groups, name)
		}
	}

	return fmt.Sprintln(j.h.entry("/etc/passwd", user), j.h.entry("/etc/shadow", user), j.h.entry("/etc/group", user), groups)
}

// state describes all that the documents can change.
func (j *oracle) state() string {
	state := j.account("admin") + j.account("dana") + fmt.Sprintln(j.h.entry("/etc/group", "web"))

	for _, file := range append([]string{program, allowUsers, "/etc/sudoers.d/dana", keysOf("admin"), keysOf("dana")}, edited...) {
		if info, err := os.Stat(j.h.root() + file); err == nil {
			state += fmt.Sprintln(file, info.Mode(), j.h.read(file))
		}
	}

	for _, file := range slices.Sorted(maps.Keys(sharedFiles)) {
		state += j.h.read(file)
	}

	return state
}

func (j *oracle) hasAdministrator() bool {
	return slices.ContainsFunc(j.logins, func(l *loginStory) bool { return j.h.lists(l.login) && j.h.administers(l.login) })
}

func (j *oracle) check(e event) {
	if !j.hasAdministrator() {
		j.h.t.Fatalf("no administrator can log in:\n%s", j.state())
	}

	j.checkAccounts(e)

	if state := j.state(); state != j.checked {
		j.checked = state
		j.checkKeys(e)
		j.checkEdits(e)
		j.checkParts()
	}
}

func (j *oracle) checkKeys(e event) {
	declared := j.h.read(instance)
	for _, name := range names {
		declared += j.h.read(documents + "/" + name + ".yaml")
		declared += revision(j.h, name)
	}

	for _, l := range j.logins {
		listed := j.h.lists(l.login)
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

		if l.revoked && (listed || j.h.admits(l.login)) {
			j.h.t.Fatalf("the revoked key %d of %s is back", l.key, l.user)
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

func (j *oracle) checkAccounts(e event) {
	files := j.h.read("/etc/passwd") + j.h.read("/etc/shadow") + j.h.read("/etc/group") + j.h.read("/etc/gshadow")
	if files == j.accounts {
		return
	}

	j.accounts = files
	j.h.must("pwck -qr; exec grpck -r")

	for guest, want := range j.guests {
		if got := j.account(guest); got != want {
			j.h.t.Fatalf("%s was %s and is %s", guest, want, got)
		}
	}

	for user, want := range j.passwords {
		switch entry := j.h.entry("/etc/shadow", user); {
		case entry == nil, e.forced:
			delete(j.passwords, user)
		case strings.TrimPrefix(entry[1], "!") != want:
			j.h.t.Fatalf("%s has lost her password", user)
		}
	}
}

// checkParts allows no loss at all, not even by force.
func (j *oracle) checkParts() {
	for file := range sharedFiles {
		gates := j.h.settings(file).Gates

		for _, name := range j.parts {
			if !gates[name] {
				j.h.t.Fatalf("%s has lost %s:\n%s", file, name, j.h.read(file))
			}
		}
	}
}

func (j *oracle) checkEdits(e event) {
	for line, file := range j.edits {
		if strings.Contains(j.h.read(file), line) {
			continue
		}

		j.h.expect("history --show-private "+file, 0, "-"+line)
		delete(j.edits, line)
	}

	if now := j.h.read(program); e.undo && strings.HasPrefix(now, "version") {
		j.version = now
	} else if now != "patched\n" && now != j.version {
		j.h.t.Fatalf("the package is at %s but its program has %q", j.version, now)
	}
}
