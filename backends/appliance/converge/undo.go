package converge

import (
	"context"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// CheckFirewall returns an error if the ruleset would close the port of SSH once files have these texts.
func CheckFirewall(ctx context.Context, env plugin.Env, files map[string]string) error {
	now, release, err := observe.NewInspector(env).Open()
	if err != nil {
		return err
	}
	defer release()

	after := now
	after.Staged = files

	after, release, err = after.Open()
	if err != nil {
		return err
	}
	defer release()

	return checkRestoredFirewall(ctx, now, after)
}

func checkRestoredFirewall(ctx context.Context, now, after observe.Inspector) error {
	check := func(h observe.Inspector) error {
		rules := firewall.Ruleset(conf.Lines(h.ReadFile(firewall.File).Text))
		if len(rules) == 0 {
			return nil
		}

		return firewall.CheckSSH(ctx, h, rules.Ports("tcp"))
	}

	if isOpen := check(now) == nil; isOpen {
		return check(after)
	}

	return nil
}

// Document implements transaction.Documented.
func (t *task) Document() *history.Document {
	return &history.Document{
		Source:        t.Source,
		Digest:        t.Host.Spec.Digest(),
		Redacted:      true,
		AllowLockout:  t.Env.AllowLockout,
		AffectsAccess: t.affectsAccess,
	}
}

// Record implements host.Recorder. A file that Keel does not generate belongs to other programs too.
func (p *plan) Record(ctx context.Context, c host.Change) error {
	if p.Env.Recorder == nil {
		return nil
	}

	if !p.generated && !c.IsOwn() {
		c = c.AsShared()
	}

	c.Subject = p.id

	return p.Env.Recorder.Record(ctx, c)
}
