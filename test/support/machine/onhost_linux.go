package machine

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// OnHost runs f on a new host. For that it copies the test binary there, and runs it for this
// test only.
func OnHost(t *testing.T, o Options, f func(t *testing.T)) {
	t.Helper()
	const onHost = "KEEL_TEST_ON_HOST"
	if os.Getenv(onHost) != "" {
		f(t)
		return
	}

	h := Boot(t, o)

	self, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = os.WriteFile(h.Root()+"/self.test", self, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}

	var timeout time.Duration
	if deadline, ok := t.Deadline(); ok {
		timeout = time.Until(deadline) * 9 / 10 // so that a hang is reported with its stack
	}

	argv := h.Argv(
		"systemd-run", "--quiet", "--pipe", "--wait", "--setenv", onHost+"=1", "/self.test", "-test.v",
		"-test.timeout="+timeout.String(), "-test.run=^"+t.Name()+"$",
	)

	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" ") {
		t.Errorf("on the host: %v\n%s", err, out)
	}
}

// JailLeaks is a shell script that prints the mounts, namespaces, links, addresses, firewall
// rules, cgroups and processes of jails.
const JailLeaks = `{
	grep -E 'keel/data|keel-jails' /proc/mounts
	ip -o link show type veth | grep ' kl'
	ip -o -4 address | grep ' keel'
	nft list ruleset | grep -E 'dnat to|[0-9] : '
	find /sys/fs/cgroup -path '*/keel-jails/*' -type d
	find /run/keel-jails/jails /run/keel-jails/mounts /run/keel-jails/staging -mindepth 1
	find /run -maxdepth 2 -path '/run/keel-jails-users/*'
	pgrep -af '^(runc|crun|/dev/init) '
} || true`
