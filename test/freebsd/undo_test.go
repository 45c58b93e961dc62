//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// becomesRoot has functions for the shell. The second logs in as $1 with each of her keys, and runs su.
const becomesRoot = `login() {
	ssh -q -p 2222 -i /root/keys/$2 -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=no $1@127.0.0.1 "$3"
}
becomes_root() {
	for key in $(awk '{ print $3 }' /home/$1/.ssh/authorized_keys); do
		test "$(login $1 $key 'su root -c "id -u"' </dev/null)" != 0 || return 0
	done
	return 1
}
`

// administered makes admin the only administrator, through su. The test keeps an sshd of its own as its console.
func (h host) administered() {
	h.afterwards(`service sshd onestop || :
		cd saved; cp rc.conf group master.passwd hosts /etc; cp sshd_config /etc/ssh; pwd_mkdb -p /etc/master.passwd
		rm -rf /etc/rc.d/console /home/admin /home/dana /var/mail/admin /var/mail/dana /var/lib/keel /root/keys /root/docs
		cp /var/run/console.pid /var/run/sshd.pid; service sshd restart >/dev/null 2>&1`)

	h.write("/etc/rc.d/console", []byte("#!/bin/sh\n# PROVIDE: console\n# REQUIRE: sshd\n"+
		"case $1 in *start) /usr/sbin/sshd -f /root/saved/sshd_config -o PidFile=/var/run/console.pid ;; esac\n"))

	// With penalties, sshd would soon block the observer, which also tries revoked keys.
	h.run(`mkdir -p saved keys docs; cp /etc/rc.conf /etc/group /etc/master.passwd /etc/hosts /etc/ssh/sshd_config saved
		service sshd stop; chmod +x /etc/rc.d/console; /etc/rc.d/console start
		printf 'Port 2222\nUseDNS no\nKbdInteractiveAuthentication no\nPerSourcePenalties no\n' >/etc/ssh/sshd_config
		service sshd start >/dev/null 2>&1
		rm -rf /var/lib/keel; pw usermod root -w none; pw groupmod wheel -M root; pw useradd admin -m -G wheel`)

	h.setKey("admin", 0)
}

// newKey returns a line for authorized_keys, whose comment is its number.
func (h host) newKey(number int) string {
	return h.run(fmt.Sprintf("ssh-keygen -q -t ed25519 -N '' -C %d -f keys/%[1]d; cat keys/%[1]d.pub", number))
}

func (h host) setKey(user string, number int) {
	h.run(fmt.Sprintf("cd /home/%s; mkdir -p .ssh; echo '%s' >.ssh/authorized_keys; chown -R %[1]s .ssh", user, h.newKey(number)))
}

// accountState describes all that the documents of these tests can change.
func (h host) accountState() string {
	return h.run(`sort /etc/master.passwd; awk -F '[:,]' '{ for (i = 4; i <= NF; i++) print $1, $3, $i }' /etc/group | sort
		cat /etc/ssh/sshd_config /etc/hosts /home/*/.ssh/authorized_keys; ls /home
		service sshd enabled`)
}

func TestUndo_refusesOrEndsALockout(t *testing.T) {
	h := hosts(t, 1)[0]
	h.administered()

	const (
		last   = "admin is the last administrator"
		script = "type: command, params: {creates: /nowhere, command: "
	)

	before := h.accountState()

	for spec, want := range map[string]string{
		`type: user, params: {name: admin, groups: operator}`:                                              last,
		`type: user, params: {name: admin, ensure: absent}`:                                                last,
		`type: user, params: {name: root, passwordLocked: "true"}`:                                         last,
		`type: service, params: {unit: sshd, active: "false"}`:                                             "without sshd",
		`type: service, params: {unit: sshd, enabled: "false"}`:                                            "after a boot",
		`type: line, params: {path: /etc/rc.conf, line: sshd_enable=NO}`:                                   "rolled back: .*after a boot",
		`type: line, params: {path: /etc/rc.conf, line: 'hostname="a'}`:                                    "rolled back: .*after a boot",
		`type: line, params: {path: /etc/ssh/sshd_config, line: Ciphers no}`:                               "rolled back: .*rejects",
		`type: line, params: {path: /etc/ssh/sshd_config, line: ListenAddress 198.18.0.9}, reload: [sshd]`: "rolled back",
		script + "pw lock admin}":                                                                          last,
		script + "pw userdel admin}":                                                                       last,
		script + "pw usermod root -s /bin/bash}":                                                           last,
		script + "service sshd disable; service sshd onestop}":                                             "without sshd",
	} {
		h.declare(spec)
		h.fails(apply, want)
		h.run(becomesRoot + "becomes_root admin # after " + spec)

		if diff := cmp.Diff(before, h.accountState()); diff != "" {
			t.Fatalf("%s has left\n%s", spec, diff)
		}
	}
}

func TestUndo_returnsAnAccountWithItsPassword(t *testing.T) {
	h := hosts(t, 1)[0]
	h.administered()
	h.run("echo secret | pw useradd dana -m -G operator -L daemon -e +1y -c 'Dana D' -h 0; echo letter >/var/mail/dana")

	before := h.accountState()

	for _, spec := range []string{
		"type: user, params: {name: dana, ensure: absent}",
		`type: user, params: {name: dana, passwordLocked: "true", groups: wheel, shell: /usr/sbin/nologin}`,
		"type: user, params: {name: erin, groups: wheel, authorizedKeys: " + h.newKey(1) + "}",
		`resources: [{type: group, params: {name: web}}, {type: user, params: {name: worker, system: "true", group: web}}]`,
	} {
		h.declare(spec)
		h.prints(apply+"; keel undo; cat /var/mail/dana", "is undone\nletter")

		if diff := cmp.Diff(before, h.accountState()); diff != "" {
			t.Fatalf("the undo of %s has left\n%s", spec, diff)
		}
	}

	h.prints("keel history 3", "password: set -> locked")
}

func TestUndo_bringsAServiceBack(t *testing.T) {
	h := hosts(t, 1)[0]
	h.write("/usr/local/etc/rc.d/greeter", []byte(greeter))
	h.run("chmod +x /usr/local/etc/rc.d/greeter; echo 'exec /root/workload serve first' >/usr/local/etc/greeter.conf")
	h.afterwards("service greeter onestop || :; rm -f /usr/local/etc/rc.d/greeter; sysrc -ix greeter_enable")

	const (
		file  = "services: [greeter], type: file, params: {path: /usr/local/etc/greeter.conf, content: "
		first = "./workload get http://127.0.0.1 | grep first"
	)

	h.declare(`type: service, params: {unit: greeter, enabled: "true", active: "true"}`)
	h.run(apply + " >applied")

	for _, spec := range []string{
		file + "exec /root/workload serve second}",
		file + "exit 1}",
		`type: service, params: {unit: greeter, active: "false"}`,
	} {
		h.declare(spec)
		h.fails(apply+" && "+first, "")
		h.run("keel undo")
		h.eventually(first)
	}

	h.run("keel undo $(sed -n 's/^recorded as change //p' applied)")
	h.fails("service greeter enabled || service greeter onestatus", "not running")
}

func TestUndo_andPruningVerifyAService(t *testing.T) {
	h := hosts(t, 1)[0]
	h.write("/usr/local/etc/rc.d/greeter", []byte(greeter))
	h.run("chmod +x /usr/local/etc/rc.d/greeter; echo 'exec /root/greeter serve first' >/usr/local/etc/greeter.conf")
	h.afterwards("service greeter onestop || :; rm -f /usr/local/etc/rc.d/greeter greeter; keel node restarts drop test || :")
	h.run("ln -f workload greeter; service greeter onestart")

	const (
		second = `prune: true, services: [greeter], type: file,
			params: {path: /usr/local/etc/greeter.conf, content: exec /root/workload serve second}`
		get = "./workload get http://127.0.0.1"
	)

	h.converge(second)
	h.prints("keel node prune test; "+get, "first")

	// The previous configuration no longer works.
	for _, wayBack := range []string{"keel undo", "keel node prune test"} {
		h.converge(second)
		h.run("rm greeter")
		h.fails(wayBack, "greeter.*(not running|failed)")
		h.run("ln workload greeter; service greeter onestatus || service greeter onestart; keel node restarts drop test || :")
	}
}

// A hostStory has two documents, and knows what people have done beside them.
type hostStory struct {
	*story

	kept    []string // scripts that find the changes of people
	revoked []string // the numbers of the keys that their owner has replaced
}

func TestHistories_ofAHost(t *testing.T) {
	tellStories(t, func(base *story) {
		s := &hostStory{story: base}
		s.administered()
		s.edit()

		s.unfold(map[string]func(){
			"edit":       s.edit,
			"edit again": s.edit,
			"and again":  s.edit,
			"try":        s.editAndUndo,
			"rename":     s.rename,
			"retry":      func() { s.command("apply -f docs") },
			"agent":      func() { s.command("node-agent --source dir --once --host-root / --config-dir docs") },
			"prune":      func() { s.command("node prune " + s.pick("admin", "dana")) },
			"undo":       func() { s.command("undo") },
			"undo older": func() { s.command("undo " + s.pick("1", "2")) },
			"passwd":     s.passwd,
			"useradd":    s.useradd,
			"rotate":     s.rotateKey,
			"by hand":    s.editByHand,
			"reboot":     func() { s.restart("shutdown -r now") },
		}, s.check)
	})
}

// command may fail.
func (s *hostStory) command(line string) string {
	out, err := s.try("keel "+line, nil)
	s.Logf("keel %s: %v\n%s", line, err, out)

	return out
}

func (s *hostStory) edit() {
	user := s.pick("admin", "dana", "dana")
	key := ", authorizedKeys: " + s.newKey(s.next())
	params := s.pick("groups: wheel"+key, "groups: wheel"+key, "groups: operator"+key, "shell: /usr/sbin/nologin", `passwordLocked: "true"`)

	other := fmt.Sprintf("{type: line, params: {path: /etc/hosts, line: 192.0.2.%d db}}]", s.next())
	if user == "admin" {
		other = "{type: block, params: {path: /etc/ssh/sshd_config, content: AllowUsers " + s.pick("admin dana", "admin", "dana") +
			"}}], reload: [sshd]"
	}

	s.write("docs/"+user+".yaml", fmt.Appendf(nil, "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: %s}\n"+
		"spec: {prune: true, resources: [{type: user, params: {name: %[1]s, %s}}, %s}\n", user, params, other))
	s.command("apply -f docs/" + user + ".yaml")
}

func (s *hostStory) editAndUndo() {
	before := s.accountState()

	if s.edit(); s.accountState() == before {
		return
	}

	isExcused := regexp.MustCompile("last administrator|declares it").MatchString(s.command("undo"))

	if diff := cmp.Diff(before, s.accountState()); diff != "" && !isExcused {
		s.Errorf("an immediate undo leaves\n%s", diff)
	}
}

func (s *hostStory) rename() {
	s.run("sed -i '' 's/^metadata: {name: /&new-/' docs/*")
	s.command("apply -f docs")
}

func (s *hostStory) passwd() {
	s.run("echo '$6$chosen' | pw usermod admin -H 0")
	s.kept = append(s.kept, "grep '^admin:.*chosen:' /etc/master.passwd")
}

func (s *hostStory) useradd() {
	s.afterwards("rm /var/mail/visitor")
	s.kept = append(s.kept, "id visitor | grep -xF '"+s.run("pw useradd visitor -G operator; id visitor")+"'")
}

// rotateKey also removes the document, which would otherwise ask for the old key.
func (s *hostStory) rotateKey() {
	s.revoked = strings.Fields(s.run("awk '{ print $3 }' /home/admin/.ssh/authorized_keys; rm -f docs/admin.yaml"))
	s.setKey("admin", s.next())
}

func (s *hostStory) editByHand() {
	s.run("echo '192.0.2.200 manual' >>/etc/hosts")
	s.kept = append(s.kept, "grep manual /etc/hosts")
}

func (s *hostStory) check() {
	script := becomesRoot + "set -x; becomes_root admin || becomes_root dana; pwd_mkdb -C /etc/master.passwd\n"

	for _, key := range s.revoked {
		script += "if login admin " + key + " true; then exit 1; fi\n"
	}

	s.run(script + strings.Join(s.kept, "\n"))
}
