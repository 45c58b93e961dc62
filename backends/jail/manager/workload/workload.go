// Package workload works out what a jail runs, from its spec, its image and its Secrets.
package workload

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/image"
)

// A Workload combines a jail's spec with its image and its Secrets, to get the effective command, environment and
// probes. For example, a spec without a command gets the image's ENTRYPOINT. Its methods change nothing that it points
// to.
type Workload struct {
	Spec    *apijail.Spec
	Image   *image.Image // nil for a base image
	Secrets apijail.SecretValues
}

// EffectiveSpec returns the spec with the values of its Secrets.
func (w Workload) EffectiveSpec() *apijail.Spec {
	return new(w.Spec.WithSecrets(w.Secrets))
}

// WithSecretsIn expands $(NAME) in the arguments of a probe, as in those of the command.
func (w Workload) WithSecretsIn(argv []string) []string {
	probe := apijail.Spec{Command: argv, Env: w.Spec.Env}

	return probe.WithSecrets(w.Secrets).Command
}

// Command returns what the jail is started with.
func (w Workload) Command() driver.Command {
	c := w.DeclaredCommand()

	if w.Spec.Standby && len(c.Argv) > 0 {
		c.Argv = driver.Idle()
		c.StopSignal = ""
	}

	return c
}

// DeclaredCommand combines the spec with the image's defaults, by the rules of a Kubernetes container.
func (w Workload) DeclaredCommand() driver.Command {
	spec := w.EffectiveSpec()
	img := cmp.Or(w.Image, &image.Image{})

	c := driver.Command{
		User:       cmp.Or(spec.User, img.User),
		Dir:        cmp.Or(spec.WorkingDir, img.WorkingDir),
		Env:        slices.Clone(img.Env),
		StopSignal: cmp.Or(spec.Lifecycle.StopSignal, img.StopSignal),
	}

	switch {
	case len(spec.Command) > 0:
		c.Argv = slices.Concat(spec.Command, spec.Args)
	case len(spec.Args) > 0:
		c.Argv = slices.Concat(img.Entrypoint, spec.Args)

		// The first argument is then the program, whose name appears in messages.
		if len(img.Entrypoint) == 0 {
			c.Argv[0] = w.Spec.Args[0]
		}
	default:
		c.Argv = slices.Concat(img.Entrypoint, img.Cmd)
	}

	for _, e := range spec.Env {
		c.Env = append(c.Env, e.Name+"="+e.Value)
	}

	return c
}

// Sandbox returns how the jail differs from the default one, on a host with this operating system.
// userNamespaces is the default of that host.
func (w Workload) Sandbox(system string, userNamespaces bool) driver.Sandbox {
	spec := w.Spec
	security := spec.SecurityContext

	// s6-overlay, OpenRC and BusyBox's init refuse to run as another process than PID 1.
	bringsInit := system == "linux" && slices.Contains([]string{"/init", "/sbin/init"}, w.Command().Argv[0])

	sandbox := driver.Sandbox{
		NoInit:          isFalse(spec.Init) || (spec.Init == nil && bringsInit),
		UserNamespace:   isFalse(spec.HostUsers) || (spec.HostUsers == nil && userNamespaces),
		Capabilities:    security.Capabilities,
		NoNewPrivileges: isFalse(security.AllowPrivilegeEscalation),
		ReadOnlyRoot:    security.ReadOnlyRootFilesystem,
		Sysctls:         security.Sysctls,
		Devices:         spec.Devices,
		Tmpfs:           spec.Tmpfs,
		Stdin:           spec.Stdin,
		TTY:             spec.TTY,
		Groups:          security.SupplementalGroups,
		HostNetwork:     spec.HostNetwork,
		HostPID:         spec.HostPID,
		Privileged:      security.Privileged,
	}

	// No jail has an init there, and no file system limits shared memory.
	if system == "freebsd" {
		isSharedMemory := func(t apijail.Tmpfs) bool { return t.MountPath == apijail.SharedMemory }

		sandbox.NoInit = false
		sandbox.Tmpfs = slices.DeleteFunc(slices.Clone(spec.Tmpfs), isSharedMemory)
	}

	return sandbox
}

// isFalse reports whether an optional field is declared as false.
func isFalse(value *bool) bool { return value != nil && !*value }

// ReadinessProbe returns the declared probe, or else the image's HEALTHCHECK with the declared timing, or nil.
func (w Workload) ReadinessProbe() *apijail.Probe {
	declared := w.Spec.ReadinessProbe

	var probe *apijail.Probe
	if w.Image != nil && !isFalse(w.Spec.ImageHealthcheck) {
		probe = w.Image.Healthcheck.Probe()
	}

	if declared.HasAction() {
		return withHealthcheck(declared, probe)
	}

	if probe == nil || declared == nil {
		return probe
	}

	probe.InitialDelaySeconds = declared.InitialDelaySeconds
	probe.PeriodSeconds = cmp.Or(declared.PeriodSeconds, probe.PeriodSeconds)
	probe.TimeoutSeconds = cmp.Or(declared.TimeoutSeconds, probe.TimeoutSeconds)
	probe.FailureThreshold = cmp.Or(declared.FailureThreshold, probe.FailureThreshold)
	probe.StartPeriodSeconds = cmp.Or(declared.StartPeriodSeconds, probe.StartPeriodSeconds)
	probe.StartIntervalSeconds = cmp.Or(declared.StartIntervalSeconds, probe.StartIntervalSeconds)

	return probe
}

// ReadinessChecks returns the probes that must all succeed, each on its own schedule. A HEALTHCHECK may run only every
// few minutes, which must not delay the declared probe. There must be a ReadinessProbe.
func (w Workload) ReadinessChecks() []*apijail.Probe {
	probe := w.ReadinessProbe()
	if probe.WithImageHealthcheck && probe.Exec != nil {
		return []*apijail.Probe{w.Spec.ReadinessProbe, probe}
	}

	return []*apijail.Probe{probe}
}

// withHealthcheck returns a probe with both actions, if the declared one asks for that. It does not wait a period
// before its first check, as Docker would: a server that is still being initialized has its port closed.
func withHealthcheck(declared, healthcheck *apijail.Probe) *apijail.Probe {
	if healthcheck == nil || !declared.WithImageHealthcheck {
		return declared
	}

	both := *declared
	both.Exec = healthcheck.Exec
	both.PeriodSeconds = healthcheck.PeriodSeconds
	both.TimeoutSeconds = max(declared.TimeoutSeconds, healthcheck.TimeoutSeconds)
	both.FailureThreshold = healthcheck.FailureThreshold

	return &both
}

// Version identifies the image and the spec, without any sensitive value.
func (w Workload) Version() string {
	redacted := (&apijail.Jail{Spec: *w.Spec}).Redacted()
	text, _ := json.Marshal([]any{redacted.Spec, w.Image}) // plain data

	return fmt.Sprintf("%x", sha256.Sum256(text))
}
