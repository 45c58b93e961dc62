package agent

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/internal/bundle"
)

const systemdDir = "/etc/systemd/system/"

// addTo adds the settings and the timer that an application needs on a new host to its backup.
func (s settings) addTo(b *bundle.Bundle) {
	defaults := defaultSettings()
	b.Settings = bundle.Settings{}

	scalar := func(name, value, usual string) {
		if value != usual {
			b.Settings[name] = []string{value}
		}
	}

	list := func(name string, values []string) {
		if len(values) > 0 {
			b.Settings[name] = values
		}
	}

	certificates := func(name, file string) {
		if content, err := os.ReadFile(file); err == nil && !strings.Contains(string(content), "PRIVATE KEY") {
			b.Settings[name] = []string{string(content)}
		} else if file != "" {
			b.LeaveOut(file)
		}
	}

	scalar("restrict", s.Restrict, defaults.Restrict)
	scalar("user-namespaces", strconv.FormatBool(s.UserNamespaces), "false")
	scalar("backup-max-pause", s.BackupPause.String(), defaults.BackupPause.String())
	scalar("max-image-size", s.MaxImageSize, defaults.MaxImageSize)
	certificates("registry-ca", s.RegistryCA)

	list("insecure-registry", s.InsecureRegistries)
	list("allow-backup-path", s.BackupPaths)
	list("allow-host-path", s.HostPaths)
	list("allow-device", s.Devices)

	list("allow-capability", s.Capabilities)
	list("allow-sysctl", s.Sysctls)
	list("allow-parameter", s.Parameters)

	if slices.Contains(s.Metadata, b.Application) {
		list("allow-metadata", []string{b.Application})
	}

	if len(b.Ingresses) > 0 {
		scalar("ingress-image", s.IngressImage, defaults.IngressImage)
		scalar("ingress-cpu", s.IngressCPU, defaults.IngressCPU)
		scalar("ingress-memory", s.IngressMemory, defaults.IngressMemory)
		scalar("acme-directory", s.ACMEDirectory, defaults.ACMEDirectory)
		certificates("acme-ca", s.ACMECA)
		list("allow-backend", s.Backends)

		if s.DNSProvider != "" {
			b.LeaveOut("the agent's dns-provider and its credentials")
		}
	}

	addTimers(b, systemdDir)
}

// addTimers notes whether the host sends alerts, and whether the application has nightly updates. It leaves out a timer
// whose units have drop-ins, because the plain units would do something else, and because a recovery installs no
// commands for root to run.
func addTimers(b *bundle.Bundle, units string) {
	exists := func(name string) bool {
		_, err := os.Lstat(units + name)
		return err == nil
	}

	b.HasAlerts = exists("timers.target.wants/" + bundle.AlertTimer)

	timer := bundle.UpdateTimer(b.Directory)
	dropIns := []string{timer + ".d", strings.TrimSuffix(timer, "timer") + "service.d", "keel-update@.timer.d", "keel-update@.service.d"}

	switch {
	case !exists("timers.target.wants/" + timer):
	case slices.ContainsFunc(dropIns, exists):
		b.LeaveOut(timer + " with its drop-ins")
	default:
		b.HasTimer = true
	}
}
