package converge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/notify"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

func planMonitor(ctx context.Context, p *plan) error {
	p.generated = true
	settings, problem := monit.ReadSettings(p.host)
	if problem != nil {
		return errors.New(problem.Reason)
	}

	if p.Selection != nil {
		text, warnings := settings.RenderManifest(p.spec, p.Selection, monit.ReadServices(ctx, p.host))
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
		return nil // without the symlink, Monit does not read ManifestFile and needs no reload
	}

	if !p.host.Booted() {
		return nil
	}

	return planMonitReload(ctx, p, enabled)
}

func isMonitStatus(f drift.Finding) bool { return f.Path.String() == "monitor.status" }

// planMonitReload reloads Monit if it is running. If monitoring is enabled, it also starts a stopped Monit and enables
// its unit at boot.
func planMonitReload(ctx context.Context, p *plan, enabled bool) error {
	running, err := monit.Running(ctx, p.host)
	if err != nil {
		return err
	}

	check := p.command("check the configuration", time.Minute, "monit", "-t")

	if enabled {
		p.fail(planMonitBoot(ctx, p))
	}

	if running {
		reload := p.command("reload Monit", time.Minute, "monit", "reload")
		reload = p.undoneLastBy(reload, "sh", "-c", "! pidof -c monit || monit reload")

		p.reloads = append(p.reloads, check, p.awaitingMonit(reload))
	}

	switch {
	case enabled && running:
		planMonitStatus(ctx, p)
	case enabled:
		// Use restart instead of start, because systemd may still consider Monit's init script active. Ignore
		// dependencies, because Debian orders Monit after all other services. If this apply runs in a first-boot hook,
		// the hook and Monit would otherwise wait for each other.
		restart := p.systemctl("restart", monit.Unit, "--job-mode=ignore-dependencies")
		p.changes = append(p.changes, check, p.awaitingMonit(p.undoneBy(restart, "systemctl", "stop", monit.Unit)))
	}

	return nil
}

func planMonitBoot(ctx context.Context, p *plan) error {
	atBoot, err := p.host.StartsAtBoot(ctx, monit.Unit)
	if err == nil && !atBoot {
		p.changes = append(p.changes, p.undoneBy(p.systemctl("enable", monit.Unit), "systemctl", "disable", monit.Unit))
	}

	return err
}

// planMonitStatus corrects drift in monitor.status, which means that the running Monit is not executing all of Keel's
// checks. It resumes the checks that are unmonitored, and reloads Monit if no other change is planned.
func planMonitStatus(ctx context.Context, p *plan) {
	if finding, _ := p.report.At(drift.Path{"monitor", "status"}); finding.Verdict != drift.Drift {
		return
	}

	status, _ := monit.ReadStatus(ctx, p.host) // the same query has just succeeded for monitor.status
	checks, _ := p.read(monit.ChecksFile)
	derived, _ := p.read(monit.ManifestFile)

	// Resume only the checks that are still in the planned files. The others are being removed.
	for _, name := range status.Unmonitored {
		if slices.Contains(strings.Fields(checks+derived), name) {
			p.changes = append(p.changes, p.command("resume a check", time.Minute, "monit", "monitor", name))
		}
	}

	if len(p.changes) == 0 { // the files are correct, but Monit has not loaded them
		p.changes = p.reloads
		p.reloads = nil
	}
}

// awaitingMonit wraps step so that it then waits up to 15 seconds for Monit to load Keel's checks, which Monit does in
// the background. A timeout is not an error here, because the engine observes the task again afterwards and reports the
// missing checks.
func (p *plan) awaitingMonit(step drift.Step) drift.Step {
	do := step.Do

	step.Do = func(ctx context.Context) (bool, error) {
		changed, err := do(ctx)
		if err != nil || !p.spec.Bool("monitor", "enabled") {
			return changed, err
		}

		h, release, err := p.Host.Open()
		if err != nil {
			return changed, err
		}
		defer release()

		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()

		_ = wait.Poll{Interval: 100 * time.Millisecond}.Until(ctx, func() (bool, error) {
			status, _ := monit.ReadStatus(ctx, h)
			return len(status.Missing)+len(status.Unmonitored) == 0, nil
		})

		return changed, nil
	}

	return step
}

func planChecks(ctx context.Context, p *plan, settings monit.Settings) error {
	switch {
	case p.host.Live && !p.exists(monit.ControlFile):
		return errors.New("monit is not installed: run apt-get install monit")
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

	channels := notify.Render(p.spec)
	if current, _ := p.read(notify.SettingsFile); notify.Suffices(current, channels) {
		channels = current
	}

	p.write(ctx, notify.SettingsFile, channels, "0600")
	p.write(ctx, monit.ChecksFile, checks, "0600")

	return err
}
