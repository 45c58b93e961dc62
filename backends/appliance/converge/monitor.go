package converge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/notify"
)

func planMonitor(ctx context.Context, p *plan) error {
	p.generated = true
	settings, problem := monit.ReadSettings(p.host)
	if problem != nil {
		return errors.New(problem.Reason)
	}

	if p.Selection != nil {
		text, warnings := settings.RenderManifest(p.spec, p.Selection)
		p.warn(warnings...)
		p.write(ctx, monit.ManifestFile, text, "0600")
	}

	target, _ := p.host.Files.Readlink(monit.ManifestLink)
	linked := target == monit.ManifestFile
	enabled := p.spec.Bool("monitor", "enabled")

	switch {
	case enabled:
		p.fail(planChecks(ctx, p, settings))

		if p.Selection != nil && !linked {
			if p.exists(monit.ManifestLink) {
				return errForeign(monit.ManifestLink)
			}

			p.link(ctx, monit.ManifestLink, monit.ManifestFile)
		}
	case p.spec.Has("monitor"):
		p.claim(monit.ChecksFile, monit.Header)
		p.remove(ctx, monit.ChecksFile)

		if linked {
			p.remove(ctx, monit.ManifestLink)
		}
		if !p.foreign(notify.SettingsFile, notify.Marker) {
			p.remove(ctx, notify.SettingsFile)
		}
	case !linked:
		return nil // Monit does not read the file
	}

	if !p.host.Booted() {
		return nil
	}

	return planMonitReload(ctx, p, enabled)
}

// planMonitReload makes a running Monit read its files, or starts it if monitoring is enabled.
func planMonitReload(ctx context.Context, p *plan, enabled bool) error {
	running, err := monit.Running(ctx, p.host)
	check := p.command("check the configuration", time.Minute, "monit", "-t")
	if running {
		p.reloads = append(p.reloads, check, p.command("reload Monit", time.Minute, "monit", "reload"))
	} else if enabled {
		// Restart, because systemd may still consider the init script active. Debian orders
		// Monit after all other services, which would deadlock with a first-boot hook.
		enable := p.systemctl("enable", monit.Unit)
		restart := p.systemctl("restart", monit.Unit, "--job-mode=ignore-dependencies")
		p.changes = append(p.changes, check, enable, restart)
	}

	return err
}

func planChecks(ctx context.Context, p *plan, settings monit.Settings) error {
	switch {
	case p.host.Live && !p.exists(monit.ControlFile):
		return errors.New("monit is not installed: apt-get install monit")
	case p.host.Live && !p.exists(settings.Keel):
		return errors.New("alerts need the keel binary in /usr/bin or /usr/local/bin: install it there")
	case !settings.Includes(monit.ChecksFile):
		return fmt.Errorf(`%s does not include %s: add "include /etc/monit/conf.d/*"`,
			monit.ControlFile, monit.ChecksFile)
	}

	mountinfo := ""
	if p.host.Live {
		mountinfo, _ = p.read(fmt.Sprintf("/proc/%d/mountinfo", os.Getpid()))
	}

	mounts, warnings := monit.Mounts(mountinfo)
	p.warn(warnings...)

	checks, err := settings.RenderChecks(p.spec, mounts)
	p.claim(monit.ChecksFile, monit.Header)
	p.claim(notify.SettingsFile, notify.Marker)
	p.write(ctx, notify.SettingsFile, notify.Render(p.spec), "0600")
	p.write(ctx, monit.ChecksFile, checks, "0600")

	return err
}
