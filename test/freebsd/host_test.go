//go:build freebsd_vm

package freebsd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/await"
)

// scriptTimeout ends a script that hangs. The longest is the contract of drivers on an emulated machine.
const scriptTimeout = time.Hour

// A host is a FreeBSD machine on which root can log in with SSH.
type host struct {
	*testing.T
	destination string
}

// prepared says for each destination that a test has used whether its preparation succeeded.
var prepared sync.Map

// hosts returns the first n hosts, with Keel installed as the guide says, and its agent running.
func hosts(t *testing.T, n int) []host {
	t.Helper()

	destinations := strings.Fields(os.Getenv("FREEBSD_HOSTS"))
	if len(destinations) < n {
		t.Skipf("this test needs %d hosts in FREEBSD_HOSTS", n)
	}

	all := make([]host, n)
	for i := range all {
		all[i] = host{T: t, destination: destinations[i]}

		succeeded, tried := prepared.LoadOrStore(destinations[i], false)
		if !tried {
			all[i].prepare()
			prepared.Store(destinations[i], true)
		} else if succeeded == false {
			t.Fatalf("%s could not be prepared", destinations[i])
		}
	}

	return all
}

// preflight writes the results to the file checks. It accepts a missing security patch, because a disposable host
// need not have the latest kernel.
const preflight = `keel jail-agent preflight >checks || grep -E '^(missing|unknown) +security patches' checks
if grep -v 'security patches' checks | grep -e ^missing -e ^unknown; then exit 1; fi`

// prepare makes it a used host, and follows the guide up to the first image.
// After an earlier run, it only upgrades Keel.
func (h host) prepare() {
	files := os.Getenv("FREEBSD_FILES")
	h.upload(files+"/keel.pkg", "keel-freebsd-amd64.pkg")
	h.upload(files+"/workload", "workload")
	h.upload(files+"/host.test", "host.test")
	h.upload("testdata/replicate.sh", "replicate.sh")
	h.run("chmod +x workload host.test")

	if _, err := h.try("test -d /zroot/keel/base/system", nil); err == nil {
		h.run(guide(h.T, "Upgrade and remove"))
		h.eventually("keel get jails")
	} else {
		h.upload("testdata/used-host.sh", "used-host.sh")
		h.run("sh used-host.sh")
		h.restart("shutdown -r now")

		h.upload(os.Getenv("FREEBSD_BASE"), "base.txz")
		h.run(guide(h.T, "Install"))
		h.restart(guide(h.T, "Prepare the host"))
		h.run(strings.Replace(guide(h.T, "Start the agent"), "keel jail-agent preflight", preflight, 1))
		h.run(guide(h.T, "Make an image"))
		h.prints("keel status", "no problems")
	}

	h.run("cp workload /zroot/keel/base/system/bin")
}

// guide returns the first commands of a section of the guide.
func guide(t *testing.T, section string) string {
	t.Helper()

	text, err := os.ReadFile("../../docs/freebsd.md")
	if err != nil {
		t.Fatal(err)
	}

	found := regexp.MustCompile("(?s)\n## " + section + "\n.*?```sh\n(.*?)```").FindSubmatch(text)
	if found == nil {
		t.Fatalf("the guide has no commands under %q", section)
	}

	return string(found[1])
}

// try runs a script, which ends at the first failure, and returns its output.
func (h host) try(script string, input io.Reader) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(h.Context()), scriptTimeout)
	defer cancel()

	quoted := "'" + strings.ReplaceAll(script, "'", `'\''`) + "'"
	ssh := strings.Fields(cmp.Or(os.Getenv("FREEBSD_SSH"), "ssh"))
	options := []string{"-o", "ConnectTimeout=20", "-o", "ServerAliveInterval=10", "-o", "ServerAliveCountMax=6"}

	cmd := exec.CommandContext(ctx, ssh[0], ssh[1:]...)
	cmd.Args = append(append(cmd.Args, options...), h.destination, "/bin/sh -ec "+quoted)
	cmd.Stdin = input
	cmd.WaitDelay = time.Minute // the ssh that shares its connection keeps the output open after a timeout

	out, err := cmd.CombinedOutput()

	return strings.TrimSpace(string(out)), err
}

func (h host) run(script string) string {
	h.Helper()

	out, err := h.try(script, nil)
	if err != nil {
		h.Fatalf("%s\n%v\n%s", script, err, out)
	}

	return out
}

// progressLines are printed for a step that takes a few seconds, as any may on an emulated machine.
var progressLines = regexp.MustCompile(`(?m)^Waiting: .*\n`)

// prints checks that the output of a script, without its progress, matches a regular expression.
func (h host) prints(script, want string) {
	h.Helper()

	out := progressLines.ReplaceAllString(h.run(script), "")
	if !regexp.MustCompile(want).MatchString(out) {
		h.Errorf("%s\nprints %s\nwant %q", script, out, want)
	}
}

// fails checks that a script fails with an output that matches a regular expression.
func (h host) fails(script, want string) {
	h.Helper()

	if out, err := h.try(script, nil); err == nil || !regexp.MustCompile(want).MatchString(out) {
		h.Errorf("%s\nends with %v: %s\nwant a failure with %q", script, err, out, want)
	}
}

// eventually repeats a script until it succeeds.
func (h host) eventually(script string) {
	h.Helper()

	await.Success(h, func() error {
		if out, err := h.try(script, nil); err != nil {
			return fmt.Errorf("%s\n%w\n%s", script, err, out)
		}

		return nil
	})
}

// afterwards runs a script at the end of the test.
func (h host) afterwards(script string) {
	h.Cleanup(func() {
		if out, err := h.try(script, nil); err != nil {
			h.Errorf("%s\n%v\n%s", script, err, out)
		}
	})
}

func (h host) upload(file, to string) {
	h.Helper()

	content, err := os.ReadFile(file)
	if err != nil {
		h.Fatal(err)
	}

	h.write(to, content)
}

func (h host) write(file string, content []byte) {
	h.Helper()

	if out, err := h.try("cat >"+file, bytes.NewReader(content)); err != nil {
		h.Fatalf("write %s: %v: %s", file, err, out)
	}
}

// restart runs a script that ends the current boot, and waits for the next. Like an operator, it
// goes on after an error.
func (h host) restart(script string) {
	h.Helper()
	h.run("touch /var/run/this-boot")

	// An ssh that shares a connection repeats a command when that breaks.
	out, _ := h.try("test -e /var/run/this-boot; set +e\n"+script, nil)
	h.Log(out)

	h.eventually("test ! -e /var/run/this-boot; ! pgrep -qf '^(/bin/)?sh /etc/rc autoboot'")
}

// address returns the host's address on the interface with the default route.
func (h host) address() string {
	return h.run(`ifconfig "$(route -n get default | sed -n 's/^ *interface: //p')" inet | awk '/inet / { print $2; exit }'`)
}

// jail writes NAME.yaml, and deletes that jail at the end of the test.
func (h host) jail(name, spec string) {
	h.Helper()

	const head = "apiVersion: keel/v1\nkind: Jail\n"
	h.write(name+".yaml", []byte(head+"metadata: {name: "+name+"}\nspec: {restartPolicy: Always, "+spec+"}\n"))
	h.afterwards("! keel get jails " + name + " || keel delete jail " + name + " --wait")
}

// copyTo replaces a directory on another host.
func (h host) copyTo(other host, dir string) {
	h.Helper()

	// The last line keeps the end of the archive from being trimmed.
	archive := strings.TrimSuffix(h.run("tar -cf - -C "+dir+" . 2>/dev/null; echo end"), "end")

	out, err := other.try("rm -rf "+dir+"; mkdir "+dir+"; tar -xf - -C "+dir, strings.NewReader(archive))
	if err != nil {
		h.Fatalf("copy %s: %v: %s", dir, err, out)
	}
}
