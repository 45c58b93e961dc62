package contract

import (
	"os"
	"path/filepath"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/parts"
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
		scenarios = append(scenarios, jailScenario{name, func(f *jailFixture) { f.sandbox(c) }})
	}

	return scenarios
}

// isReal reports whether the processes of a jail see its root.
func (f *jailFixture) isReal() bool { return f.h.Traffic != nil }

func (f *jailFixture) sandbox(c sandboxCase) {
	if f.d.CheckSandbox == nil {
		return // a simulation accepts everything
	}

	ctx := f.Context()
	f.do(f.d.Datasets.Clone(ctx, f.h.Image, f.dataset("ka"), 0))

	checked := f.d.CheckSandbox(f.Context(), c.sandbox)
	created := f.d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: f.path("ka"), Sandbox: c.sandbox})

	if c.linuxOnly && f.d.OS != "linux" {
		for _, err := range []error{checked, created} {
			f.is(err, driver.ErrUnsupported)

			if err != nil && !strings.Contains(err.Error(), "spec."+c.field+" ") {
				f.Errorf("does not name the field: %v", err)
			}
		}

		return
	}

	f.do(checked)
	f.do(created)
	f.start("ka")

	if f.isReal() {
		f.equal(c.script, f.script("ka", c.script), c.want)
	}

	// Nothing of the sandbox keeps the root busy.
	f.do(f.d.Jails.Destroy(ctx, "ka"))
	f.equal("mounts", f.mountsOn(f.path("ka")+"/tmp"), []string(nil))
}

func (f *jailFixture) mountedFile() {
	if !f.isReal() {
		return
	}

	dir, err := filepath.EvalSymlinks(f.TempDir())
	f.do(err)
	f.do(os.WriteFile(dir+"/file", []byte("of the host"), 0o644))

	ctx := f.Context()
	f.do(f.d.Datasets.Clone(ctx, f.h.Image, f.dataset("ka"), 0))
	f.do(f.d.Mounts.Mount(ctx, dir+"/file", f.path("ka"), "/new/file", true))
	f.equal("mounts", f.mountsOn(f.path("ka")+"/new/file"), []string{dir + "/file"})

	f.do(f.d.Jails.Create(ctx, driver.Config{Name: "ka", Hostname: "ka", Root: f.path("ka")}))
	f.equal("content", f.script("ka", "(echo changed >/new/file); cat /new/file"), "of the host")

	f.do(f.d.Jails.Destroy(ctx, "ka"))
	f.do(f.d.Mounts.Unmount(ctx, f.path("ka")+"/new/file"))
}

func (f *jailFixture) stopSignal() {
	if !f.isReal() {
		return
	}

	const killedByHangup = 128 + 1

	parts.DefaultSignals()

	f.jail("ka")
	f.do(f.d.Jails.Start(f.Context(), "ka", driver.Command{Argv: []string{"sleep", "1000"}, StopSignal: "SIGHUP"}))
	f.do(f.d.Jails.Stop(f.Context(), "ka"))
	f.equal("exit status", f.awaitExit("ka"), killedByHangup)
}

func (f *jailFixture) readableRoot() {
	ctx := f.Context()
	f.is(f.d.Datasets.Mount(ctx, f.dataset("ka")), driver.ErrNotFound)

	f.do(f.d.Datasets.Clone(ctx, f.h.Image, f.dataset("ka"), 0))
	f.do(f.d.Datasets.Mount(ctx, f.dataset("ka")))
	f.do(f.d.Datasets.Mount(ctx, f.dataset("ka")))

	if f.isReal() {
		_, err := os.Lstat(f.path("ka") + "/bin/sh")
		f.do(err)
	}

	f.do(f.d.Datasets.Destroy(ctx, f.dataset("ka")))
}
