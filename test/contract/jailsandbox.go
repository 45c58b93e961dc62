package contract

import (
	"os"
	"path/filepath"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/parts"
)

// A sandboxCase is a field of a spec, and a script that shows its effect in a running jail.
type sandboxCase struct {
	field     string
	sandbox   driver.Sandbox
	script    string
	want      string
	linuxOnly bool
}

func sandboxCases() []sandboxCase {
	return []sandboxCase{
		{
			field:     "init",
			sandbox:   driver.Sandbox{NoInit: true},
			script:    `tr '\0' '\n' </proc/1/cmdline | head -n 1`,
			want:      "/bin/sh",
			linuxOnly: true,
		},
		{
			field: "securityContext.capabilities.add",
			sandbox: driver.Sandbox{
				Capabilities: apijail.Capabilities{Add: []string{"NET_ADMIN"}, Drop: []string{"ALL"}},
			},
			script:    "ip link set lo up && echo allowed; chown 1 /tmp || echo denied",
			want:      "allowed\ndenied",
			linuxOnly: true,
		},
		{
			field:     "securityContext.allowPrivilegeEscalation",
			sandbox:   driver.Sandbox{NoNewPrivileges: true},
			script:    "cat /proc/1/status /proc/self/status | grep -c 'NoNewPrivs:.1'",
			want:      "2",
			linuxOnly: true,
		},
		{
			field:     "securityContext.readOnlyRootFilesystem",
			sandbox:   driver.Sandbox{ReadOnlyRoot: true, Tmpfs: []apijail.Tmpfs{{MountPath: "/scratch"}}},
			script:    "touch /new || echo denied; touch /scratch/new && echo allowed",
			want:      "denied\nallowed",
			linuxOnly: true,
		},
		{
			field:     "securityContext.sysctls",
			sandbox:   driver.Sandbox{Sysctls: []apijail.Sysctl{{Name: "net.ipv4.ip_default_ttl", Value: "77"}}},
			script:    "cat /proc/sys/net/ipv4/ip_default_ttl",
			want:      "77",
			linuxOnly: true,
		},
		{
			field:     "devices",
			sandbox:   driver.Sandbox{Devices: []apijail.Device{{HostPath: "/dev/zero", MountPath: "/dev/own/zero"}}},
			script:    "head -c 3 /dev/own/zero | wc -c",
			want:      "3",
			linuxOnly: true,
		},
		{
			field:   "tmpfs",
			sandbox: driver.Sandbox{Tmpfs: []apijail.Tmpfs{{MountPath: "/tmp", Size: "1M", Mode: "0750"}}},
			script: "ls -ld /tmp | cut -c 1-10; echo small >/tmp/small; cat /tmp/small; " +
				"head -c 2000000 /dev/urandom >/tmp/large || echo full",
			want: "drwxr-x---\nsmall\nfull",
		},
	}
}

func sandboxScenarios() []jailScenario {
	scenarios := []jailScenario{
		{"sandbox: a file of the host can be mounted", (*jailFixture).mountedFile},
		{"sandbox: a program is looked up in PATH, and gets its stop signal", (*jailFixture).stopSignal},
		{"dataset: a root can be read without a jail", (*jailFixture).readableRoot},
	}

	for _, c := range sandboxCases() {
		name := "sandbox: " + c.field + " has its effect, or is rejected by name"
		scenarios = append(scenarios, jailScenario{name, func(b *jailFixture) { b.sandbox(c) }})
	}

	return scenarios
}

// isReal reports whether the processes of a jail see its root.
func (b *jailFixture) isReal() bool { return b.h.Traffic != nil }

func (b *jailFixture) sandbox(c sandboxCase) {
	if b.d.CheckSandbox == nil {
		return // a simulation accepts everything
	}

	ctx := b.Context()
	b.do(b.d.Datasets.Clone(ctx, b.h.Image, b.dataset("ka"), 0))

	checked := b.d.CheckSandbox(b.Context(), c.sandbox)
	created := b.d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka"), Sandbox: c.sandbox})

	if c.linuxOnly && b.d.OS != "linux" {
		for _, err := range []error{checked, created} {
			b.is(err, driver.ErrUnsupported)

			if err != nil && !strings.Contains(err.Error(), "spec."+c.field+" ") {
				b.Errorf("does not name the field: %v", err)
			}
		}

		return
	}

	b.do(checked)
	b.do(created)
	b.start("ka")

	if b.isReal() {
		b.equal(c.script, b.script("ka", c.script), c.want)
	}

	// Nothing of the sandbox keeps the root busy.
	b.do(b.d.Jails.Destroy(ctx, "ka"))
	b.equal("mounts", b.mountsOn(b.path("ka")+"/tmp"), []string(nil))
}

func (b *jailFixture) mountedFile() {
	if !b.isReal() {
		return
	}

	dir, err := filepath.EvalSymlinks(b.TempDir())
	b.do(err)
	b.do(os.WriteFile(dir+"/file", []byte("of the host"), 0o644))

	ctx := b.Context()
	b.do(b.d.Datasets.Clone(ctx, b.h.Image, b.dataset("ka"), 0))
	b.do(b.d.Mounts.Mount(ctx, dir+"/file", b.path("ka"), "/new/file", true))
	b.equal("mounts", b.mountsOn(b.path("ka")+"/new/file"), []string{dir + "/file"})

	b.do(b.d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: b.path("ka")}))
	b.equal("content", b.script("ka", "(echo changed >/new/file); cat /new/file"), "of the host")

	b.do(b.d.Jails.Destroy(ctx, "ka"))
	b.do(b.d.Mounts.Unmount(ctx, b.path("ka")+"/new/file"))
}

func (b *jailFixture) stopSignal() {
	if !b.isReal() {
		return
	}

	const killedByHangup = 128 + 1

	parts.DefaultSignals()

	b.jail("ka")
	b.do(b.d.Jails.Start(b.Context(), "ka", driver.Command{Argv: []string{"sleep", "1000"}, StopSignal: "SIGHUP"}))
	b.do(b.d.Jails.Stop(b.Context(), "ka"))
	b.equal("exit status", b.awaitExit("ka"), killedByHangup)
}

func (b *jailFixture) readableRoot() {
	ctx := b.Context()
	b.is(b.d.Datasets.Mount(ctx, b.dataset("ka")), driver.ErrNotFound)

	b.do(b.d.Datasets.Clone(ctx, b.h.Image, b.dataset("ka"), 0))
	b.do(b.d.Datasets.Mount(ctx, b.dataset("ka")))
	b.do(b.d.Datasets.Mount(ctx, b.dataset("ka")))

	if b.isReal() {
		_, err := os.Lstat(b.path("ka") + "/bin/sh")
		b.do(err)
	}

	b.do(b.d.Datasets.Destroy(ctx, b.dataset("ka")))
}
