package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/usedhost"
)

// The tests in this file run Keel over SSH. TestDefaults_mistakesAndCorrectChanges has the ordinary lockouts.

func administrator(name string, key int) string {
	return fmt.Sprintf("type: user, params: {name: %s, shell: /bin/bash, groups: sudo, authorizedKeys: %q}",
		name, strings.TrimSpace(hosttest.Key(key)))
}

func TestCaller_handsTheHostOver(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.caller = &login{user: "admin"}

	only := func(user string) string { return "{reload: [ssh], " + file(allowUsers, "AllowUsers "+user+"\n") + "}" }

	t.Log("PAM would refuse the new administrator.")
	h.declare("a", only("dana"))
	h.declare("b", "{"+resources(administrator("dana", 1))+"}")
	h.must("echo -:dana:ALL >>/etc/security/access.conf; echo account required pam_access.so >>/etc/pam.d/sshd")
	h.expect("apply -f "+documents, 16, "rolled back: "+cantLogIn)
	h.expectAdministrator()

	t.Log("One command adds an administrator, and excludes the caller.")
	h.must("sed -i '$d' /etc/pam.d/sshd; userdel -rf dana")
	h.expect("apply -f "+documents, 0)

	h.caller = &login{user: "dana", key: 1}
	h.expect("apply -f "+h.declare("a", only("admin dana")), 0)

	t.Log("The other administrator was there before, so the message names both ways on.")
	h.expect("apply -f "+h.declare("a", only("admin")), 16, "rolled back: ", "as the other administrator", "--allow-lockout")
	h.expect("apply --allow-lockout -f "+h.declare("a", only("admin")), 0)

	h.caller = &login{user: "admin"}
	h.expectAdministrator()
}

func TestCaller_keepsAPassword(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.must("useradd -m -G sudo dana; echo dana:secret | chpasswd; rm /etc/ssh/sshd_config.d/00-keys.conf")

	// The observer has only keys, so this is the environment that sshd gives to a login.
	const asDana = "env LOGNAME=dana SSH_CONNECTION='" + usedhost.ObserverAddress + " 50000 " + usedhost.HostAddress + " 22' keel apply -f "

	noPasswords := h.declare("x", "{reload: [ssh], "+file(allowUsers, "PasswordAuthentication no\n")+"}")

	if out, code := h.sh(asDana + noPasswords); code != 16 || !strings.Contains(out, "rolled back: you (dana") {
		t.Fatalf("exit %d:\n%s", code, out)
	}

	t.Log("A password does not make up for a key that stops working, because a script has none.")
	h.setKey("dana", 1)

	noKeys := h.declare("keys", "{"+file(allowUsers, "Match User dana\nPubkeyAuthentication no\n")+"}")

	if out, code := h.sh(asDana + noKeys); code != 16 || !strings.Contains(out, "rolled back: you (dana") {
		t.Fatalf("exit %d:\n%s", code, out)
	}

	h.must(asDana + noPasswords)
}

// The caller's client may know an algorithm that Keel's does not.
func TestCaller_mayDemandAnyKeyExchange(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.caller = &login{user: "admin"}

	h.expect("apply -f "+h.declare("x", "{"+file(allowUsers, "KexAlgorithms sntrup761x25519-sha512@openssh.com\n")+"}"), 0)
}

func TestCaller_movesToAnotherPort(t *testing.T) {
	t.Parallel()

	h := bootRoot(t, "server-root", usedhost.SSHSocket)
	h.caller = &login{user: "admin"}
	h.must("nft -f - <<END\n" + inputChain("tcp dport {22, 2222} accept") + "END")

	listen := func(port string) string {
		return "apply -f " + h.declare("x", "{services: [ssh.socket], "+
			file("/etc/systemd/system/ssh.socket.d/port.conf", "[Socket]\nListenStream=\nListenStream="+port+"\n")+"}")
	}

	h.expect(listen("2223"), 16, "rolled back: ", noAnswer+" on port 2223")
	h.expectAdministrator()

	h.expect(listen("2222"), 0)

	conn, err := h.observer.Dial(t.Context(), 2222)
	if err != nil {
		t.Fatal(err)
	}

	_ = conn.Close()
}

// The firewall is not loaded yet, so only the next boot would close the port.
func TestCaller_keepsAPortThatTheNextBootAdmits(t *testing.T) {
	t.Parallel()

	h := bootHost(t)
	h.caller = &login{user: "admin"}

	h.write("/etc/nftables.conf", inputChain("tcp dport 22 accept"))
	h.must("systemctl enable nftables")

	move := "apply -f " + h.declare("x", "{"+file(allowUsers, "Port 2222\n")+"}")
	h.expect(move, 16, "rolled back: ", "with the rules of /etc/nftables.conf")

	t.Log("A file that closes the old port too is not the fault of this change.")
	h.write("/etc/nftables.conf", inputChain(""))
	h.expect(move, 0)
}

// ufw rejects the sixth connection within 30 seconds.
func TestCaller_isNotLockedOutByTheTest(t *testing.T) {
	t.Parallel()

	h := bootRoot(t, "server-root")
	h.must("apt-get -qy install --no-install-recommends ufw; ufw limit ssh; ufw --force enable")

	var commands []string
	for i := range 4 {
		commands = append(commands, "sudo keel apply -f "+h.declare(fmt.Sprint("x", i), "{"+file(allowUsers+fmt.Sprint(i, ".conf"), "MaxAuthTries 5\n")+"}"))
	}

	if out, code := h.overSSH(login{user: "admin"}, strings.Join(commands, " && ")); code != 0 {
		t.Fatalf("exit %d:\n%s", code, out)
	}

	h.overSSH(login{user: "admin"}, "true") // which does not try again
}

func TestCaller_isTestedByTheNextRunAfterAKill(t *testing.T) {
	t.Parallel()

	h := bootHost(t)

	kill := "name: kill, type: command, params: {command: 'touch /killed; pkill -KILL -x keel --ns $$', creates: /killed, undo: 'true'}"
	apply := "apply -f " + h.declare("x", "{"+resources(lineIn("/etc/pam.d/sshd", "account required pam_acess.so"), kill)+"}")

	if out, _ := h.overSSH(login{user: "admin"}, "sudo keel "+apply+"; true"); h.admits(login{user: "admin"}) {
		t.Fatalf("the first run reached a verdict:\n%s", out)
	}

	h.expect(apply, 16, "rolled back: "+cantLogIn)
	h.expectAdministrator()
}

func TestCaller_isTestedUnderHealthChecks(t *testing.T) {
	t.Parallel()

	h := bootRoot(t, "server-root")
	h.caller = &login{user: "admin"}
	h.write("/srv/harden", "nft -f - <<END\n"+inputChain("")+"END\n")

	h.expect("apply -f "+h.declare("x", "{rollout: {}, "+script("sh /srv/harden")+"}"), 16, noAnswer)
	h.expectAdministrator()
}
