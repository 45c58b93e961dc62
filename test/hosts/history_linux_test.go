package hosts

import (
	"cmp"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/usedhost"
)

// TestSoakScratchHistories runs histories on roots that are not booted: 2,000 with KEEL_SOAK=1. A campaign resumes
// with -run 'TestSoakScratchHistories/seed=(7|8|9)$'.
func TestSoakScratchHistories(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // a history is sequential, and waking threads is not free

	campaign(t, 200, 10, func(s scope) *host {
		h := newScratchHost(inMemory{s})

		// No history needs these, and each removal of an account would search them.
		for _, pattern := range []string{"usr/share", "usr/lib/*-gnu/perl*", "[uv]*/lib/postgresql", "var/lib/dpkg/info"} {
			directories, _ := fs.Glob(os.DirFS(h.dir), pattern)
			for _, dir := range directories {
				_ = syscall.Mount("tmpfs", filepath.Join(h.dir, dir), "tmpfs", 0, "mode=755") // otherwise it is only slower
			}
		}

		return h
	})
}

// TestSoakBootedHistories runs them on hosts in use, where sshd and sudo check the result: 50 with KEEL_SOAK=1.
func TestSoakBootedHistories(t *testing.T) {
	campaign(t, 50, 1, func(s scope) *host {
		used := [][]usedhost.Overlay{{usedhost.SSHNoPAM}, {usedhost.SSHSocket}, {usedhost.OtherFirewall}}
		return bootHost(s, rapid.SampledFrom(used).Draw(s.history, "overlays")...)
	})
}

func campaign(t *testing.T, seeds, histories int, newHost func(scope) *host) {
	parts.Need(t, "root", "services-root")

	if os.Getenv("KEEL_SOAK") == "" {
		seeds = 1
	}

	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			for name, value := range map[string]any{"seed": 1 + seed*1000, "checks": histories, "nofailfile": true} {
				if err := flag.Set("rapid."+name, fmt.Sprint(value)); err != nil {
					t.Fatal(err)
				}
			}

			rapid.Check(t, func(r *rapid.T) { newStory(r, newHost(scope{TB: t, history: r})).run() })
		})
	}
}

// A scope lasts for one history.
type scope struct {
	testing.TB
	history *rapid.T
}

func (s scope) Cleanup(f func())                  { s.history.Cleanup(f) }
func (s scope) Fatalf(format string, args ...any) { s.history.Fatalf(format, args...) }

// inMemory has directories in which fsync costs nothing.
type inMemory struct{ scope }

func (m inMemory) TempDir() string {
	dir := m.TB.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"); err != nil {
		m.Fatalf("%v", err)
	}

	m.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })

	return dir
}

const (
	allowUsers = "/etc/ssh/sshd_config.d/allow.conf"
	program    = "/usr/bin/tool" // of a package
)

var (
	names = []string{"a", "b", "c"}
	users = []string{"admin", "dana"}
	// excuses are the reasons for which an undo may leave something.
	excuses = regexp.MustCompile("cannot be undone: command|last administrator|declares it")
	// unforeseeable are the failures that only the real run can meet.
	unforeseeable = regexp.MustCompile("currently used by process|only if it owns no other files")
	// edited are the files that people edit by hand.
	edited = []string{"/etc/motd", "/etc/hosts", "/etc/app/app.conf"}
)

// A story is one history, with what its documents declare.
type story struct {
	*host
	*oracle
	r *rapid.T

	// resources has the text of each resource that is declared, and owners the name of its document.
	resources map[string]string
	owners    map[string]string
	options   map[string]string // of each document
	last      string            // the last command that applied something
	serial    int
}

func newStory(r *rapid.T, h *host) *story {
	h.write(program, "version 0\n")
	h.writeSharedFiles()

	return &story{
		host:      h,
		oracle:    newOracle(h),
		r:         r,
		resources: map[string]string{},
		owners:    map[string]string{},
		options:   map[string]string{},
		last:      agent,
	}
}

func (s *story) run() {
	ofKeel := map[string]func(){
		"edit": s.edit, "edit again": s.edit, "move": s.move, "drop": s.drop, "rename": s.rename, "delete": s.delete,
		"instance": s.editInstance, "retry": s.retry, "undo": s.undo, "undo an older one": s.undoOlder,
	}
	ofTheWorld := map[string]func(){
		"passwd": s.passwd, "useradd": s.useradd, "rotate a key": s.rotateKey, "upgrade": s.upgrade, "by hand": s.editByHand,
		"beside a part": s.editBesideParts, "beside a part again": s.editBesideParts,
	}

	if s.booted != nil {
		ofKeel["kill"] = s.kill
		ofKeel["confirm or revert"] = s.confirmOrRevert
		ofTheWorld["reboot"] = s.reboot
	}

	for range 30 - rapid.IntRange(0, 20).Draw(s.r, "shorter by") {
		steps := ofKeel
		if rapid.Bool().Draw(s.r, "the world") {
			steps = ofTheWorld
		}

		steps[s.pickKey("step", maps.Keys(steps))]()
		s.check(event{})
	}
}

// pick draws with equal chances. rapid prefers small numbers, so it draws bits.
func (s *story) pick(label string, choices ...string) string {
	return rapid.Custom(func(r *rapid.T) string {
		n := 0

		for range 7 {
			n *= 2
			if rapid.Bool().Draw(r, "") {
				n++
			}
		}

		return choices[n%len(choices)]
	}).Draw(s.r, label)
}

func (s *story) pickKey(label string, keys func(func(string) bool)) string {
	return s.pick(label, slices.Sorted(keys)...)
}

func (s *story) next() int {
	s.serial++
	return s.serial
}

func (s *story) newKey(user string) string {
	return strings.TrimSpace(hosttest.Key(s.issue(user)))
}

// newResource draws a resource, and returns its name.
func (s *story) newResource() (name, text string) {
	file := func(path, content string) string {
		return fmt.Sprintf("file, params: {path: %s, content: %q}", path, content)
	}

	name = s.pick("resource", "motd", "app", "hosts", "program", "admin", "admin", "dana", "dana", "sudoers", "sshd", "group", "script",
		"part", "part", "part", "part", "part")

	switch name {
	case "part":
		shared := s.pickKey("shared file", maps.Keys(sharedFiles))
		name = filepath.Ext(shared)[1:]
		text = partOf(shared, s.next())
	case "motd":
		text = file("/etc/motd", fmt.Sprintln("motd", s.next()))
	case "app":
		text = file("/etc/app/app.conf", fmt.Sprintln("app", s.next()))
	case "hosts":
		text = fmt.Sprintf("line, params: {path: /etc/hosts, line: 192.0.2.%d db}", s.next())
	case "program":
		text = file(program, "patched\n")
	case "sudoers":
		text = file("/etc/sudoers.d/dana", "dana ALL=(ALL) NOPASSWD: ALL\n")
	case "sshd":
		text = file(allowUsers, "AllowUsers "+s.pick("allowed", "admin dana", "admin", "dana")+"\n")
	case "group":
		text = "group, params: {name: web" + s.pick("ensure", "", ", ensure: absent") + "}"
	case "script":
		text = "command, params: " + s.pick("script",
			"{command: 'false', unless: 'false'}",
			"{command: touch /done, creates: /done, undo: rm -f /done}",
			"{command: usermod -s /bin/false admin, unless: 'grep ^admin:.*false /etc/passwd'}")
	default:
		text = "user, params: {name: " + name + s.userParams(name) + "}"
	}

	return name, fmt.Sprintf("{name: %s, type: %s}", name, text)
}

func (s *story) userParams(user string) string {
	params := s.pick("account", ", groups: sudo", ", groups: sudo, shell: /bin/bash", ", groups: adm", "",
		", shell: /usr/sbin/nologin", ", groups: sudo, append: 'true'", ", ensure: absent")

	if !strings.Contains(params, "absent") {
		params += s.pick("keys", ", authorizedKeys: KEY", ", authorizedKeys: KEY", ", authorizedKeys: ''", "")
	}

	if start, needsKey := strings.CutSuffix(params, "KEY"); needsKey {
		return start + s.newKey(user)
	}

	return params
}

// save writes a document, or removes it if it has no resource.
func (s *story) save(name string) (file string) {
	var resources []string

	for _, resource := range slices.Sorted(maps.Keys(s.owners)) {
		if s.owners[resource] == name {
			resources = append(resources, s.resources[resource])
		}
	}

	options := s.options[name]
	if s.owners["sshd"] == name && s.booted != nil {
		options += "services: [ssh], "
	}

	file = s.declare(name, fmt.Sprintf("{%sresources: [%s]}", options, strings.Join(resources, ", ")))
	s.r.Log(s.read(file))

	if len(resources) == 0 {
		_ = os.Remove(s.root() + file) // it was just written
		return documents
	}

	return file
}

// change adds resources to a document, or edits those that another one has.
func (s *story) change() (file string) {
	document := s.pick("document", names...)

	for range rapid.IntRange(1, 3).Draw(s.r, "resources") {
		name, text := s.newResource()
		if s.owners[name] == "" {
			s.owners[name] = document
		}

		s.resources[name] = text
		s.options[document] = s.pick("options", "prune: true, ", "prune: true, ", "", "prune: true, rollout: {minReadySeconds: 0}, ")
		file = s.save(s.owners[name])
	}

	return file
}

func (s *story) edit() { s.applyThroughAny(s.change()) }

func (s *story) move() { s.reassign(s.pick("to", names...)) }

func (s *story) drop() { s.reassign("") }

func (s *story) reassign(to string) {
	if len(s.owners) == 0 {
		s.edit()
		return
	}

	resource := s.pickKey("resource", maps.Keys(s.owners))
	from := s.owners[resource]
	s.owners[resource] = to

	if to != "" {
		defer s.applyThroughAny(s.save(to))
	}

	s.applyThroughAny(s.save(cmp.Or(from, "a")))
}

// handOver gives all resources of a document to another, or to none, and returns its name.
func (s *story) handOver(to string) (from string) {
	from = s.pick("document", names...)

	for resource, owner := range s.owners {
		if owner == from {
			s.owners[resource] = to
		}
	}

	s.save(from)

	return from
}

func (s *story) rename() {
	to := s.pick("to", names...)
	s.handOver(to)
	s.applyThroughAny(s.save(to))
}

func (s *story) delete() { s.apply(s.pick("entry point", "node prune "+s.handOver(""), agent)) }

func (s *story) editInstance() {
	user := s.pick("user", users...)
	spec := s.pick("instance",
		"users: {USER: {authorized_keys: [KEY]}}",
		"users: {USER: {groups: [sudo], authorized_keys: [KEY]}}",
		"users: {USER: {groups: []}}",
		"users: {USER: {authorized_keys: [KEY]}, zoe: {groups: [missing]}}",
		"instance: {fqdn: acme.example.org}")

	s.write(instance, "version: 1\n"+strings.NewReplacer("USER", user, "KEY", s.newKey(user)).Replace(spec))
	s.apply(s.pick("entry point", specApply, "apply --run-root-tools -f "+instance))
}

func (s *story) retry() { s.apply(s.last) }

func (s *story) applyThroughAny(file string) {
	s.apply(s.pick("entry point", "apply -f "+file, "apply -f "+documents, agent))
}

// command runs Keel, and has the result checked.
func (s *story) command(line string) (out string, code int) {
	out, code = s.keel(line)
	s.r.Logf("keel %s: exit %d\n%s", line, code, out)

	if strings.Contains(out, "bug in Keel") {
		s.r.Fatalf("Keel reports a bug")
	}

	s.check(event{byKeel: true, undo: strings.HasPrefix(line, "undo"), forced: strings.Contains(line, "--force")})

	return out, code
}

// apply runs a command. Sometimes it is undone at once, which must leave the host as it was.
func (s *story) apply(line string) {
	s.last = line
	before := s.state()
	known := s.changes()

	promised := line != agent && s.pick("first", "a dry run", "nothing", "nothing") != "nothing" && s.passesDryRun(line)

	out, code := s.command(line)
	if promised && code != 0 && !unforeseeable.MatchString(out) {
		s.r.Fatalf("the dry run has passed")
	}

	if code != 0 {
		defer s.discardRefusable()
	}

	if file, isApply := strings.CutPrefix(line, "apply -f "); isApply && code == 0 {
		s.expect("diff -f "+file, 0)
	}

	if s.state() != before && s.changes() == known {
		s.r.Fatalf("the change is not in the history")
	}

	if s.changes() != known+1 || s.pick("then", "keep", "keep", "keep", "undo") == "keep" {
		return
	}

	out, code = s.command(fmt.Sprint("undo ", known+1))
	isExcused := excuses.MatchString(out)

	if diff := gocmp.Diff(before, s.state()); (code != 0 || diff != "") && !isExcused {
		s.r.Fatalf("an immediate undo exits %d, and leaves (-before +after):\n%s", code, diff)
	}
}

// passesDryRun reports whether a dry run succeeds, and has no script whose outcome is open.
func (s *story) passesDryRun(line string) bool {
	out, code := s.command(line + " --dry-run")
	return code == 0 && !strings.Contains(out, "script")
}

// discardRefusable sometimes drops the resources that may be refused. They would hold up the others for the rest of
// the history.
func (s *story) discardRefusable() {
	for _, resource := range []string{"admin", "sshd", "script"} {
		if owner := s.owners[resource]; owner != "" && s.pick(resource, "drop", "drop", "keep") == "drop" {
			delete(s.owners, resource)
			s.save(owner)
		}
	}
}

// changes returns the number of the last change.
func (s *story) changes() int {
	entries, _ := filepath.Glob(s.root() + "/var/lib/keel/history/0*")
	return len(entries)
}

func (s *story) undo() { s.command("undo") }

func (s *story) undoOlder() {
	line := fmt.Sprint("undo ", rapid.IntRange(1, max(s.changes(), 1)).Draw(s.r, "number"), s.pick("flag", "", "", " --force"))
	before := s.state()

	_, planned := s.command(line + " --dry-run")
	if s.state() != before {
		s.r.Fatalf("a dry run has changed the host")
	}

	if out, code := s.command(line); planned == 0 && code != 0 && !unforeseeable.MatchString(out) {
		s.r.Fatalf("the dry run has passed")
	}
}

// kill interrupts a command. What a script does cannot be foreseen, so none may end access then.
func (s *story) kill() {
	file := s.change()
	line := s.pick("killed", "apply -f "+file, "undo")

	if strings.Contains(s.read(file), "usermod") {
		line = "undo"
	}

	s.sh(fmt.Sprintf("timeout --foreground -s KILL 0.%03d keel %s", rapid.IntRange(50, 600).Draw(s.r, "ms"), line))
	s.await("! pgrep '^(user|group)(add|mod|del)$|^ch(age|passwd)$'")

	if s.read("/var/lib/keel/watchdog/apply/pending") != "" {
		s.keel("undo") // instead of waiting for the watchdog
	}

	s.check(event{byKeel: true, undo: true})
	s.command(line)
}

func (s *story) confirmOrRevert() {
	file := s.change()
	before := s.state()

	out, _ := s.keel("apply --confirm-within 1h -f " + file)
	s.r.Log(out)

	switch way := s.pick("decision", "confirm", "undo", "power cut"); {
	case !strings.Contains(out, "not confirmed"):
	case way == "confirm" && s.hasAdministrator():
		s.expect("confirm", 0)
	default:
		if way == "undo" {
			s.keel("undo")
		} else {
			s.reboot()
		}

		s.awaitWatchdogs()

		if diff := gocmp.Diff(before, s.state()); diff != "" {
			s.r.Fatalf("the revert leaves (-before +after):\n%s", diff)
		}
	}

	s.check(event{byKeel: true})
}

// existingUser returns one of those that Keel manages. One of them is the administrator.
func (s *story) existingUser() string {
	return s.pick("user", slices.DeleteFunc(slices.Clone(users), func(name string) bool { return s.entry("/etc/passwd", name) == nil })...)
}

func (s *story) passwd() {
	user := s.existingUser()
	s.passwords[user] = fmt.Sprint("$y$", s.next())
	s.must(fmt.Sprintf("usermod -p '%s' %s", s.passwords[user], user))
}

func (s *story) useradd() {
	guest := fmt.Sprint("guest", s.next())
	s.must("useradd -G adm -p '$y$guest' " + guest)
	s.guests[guest] = s.account(guest)
}

func (s *story) rotateKey() {
	user := s.existingUser()
	s.setKey(user, s.issue(user))
}

func (s *story) upgrade() {
	s.version = fmt.Sprintln("version", s.next())
	s.write(program, s.version)
}

func (s *story) editByHand() {
	file := s.pick("file", edited...)
	line := fmt.Sprintf("# edit %d by hand\n", s.next())

	s.write(file, s.read(file)+line)
	s.edits[line] = file
}

func (s *story) editBesideParts() {
	name := fmt.Sprint("other", s.next())
	s.parts = append(s.parts, name)

	for file := range sharedFiles {
		s.addPart(file, name)
	}
}
