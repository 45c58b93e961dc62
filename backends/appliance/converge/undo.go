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

// CheckFirewall returns an error if keel undo would restore a ruleset that closes a port of the SSH server. The map
// holds the text that the undo is about to restore, by path. There is no error if the current ruleset already fails the
// same check.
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
	check := func(insp observe.Inspector) error {
		rules := firewall.Ruleset(conf.Lines(insp.ReadFile(firewall.File).Text))
		if len(rules) == 0 {
			return nil
		}

		return firewall.CheckSSH(ctx, insp, rules.Ports("tcp"))
	}

	if isOpen := check(now) == nil; isOpen {
		return check(after)
	}

	return nil
}

// Document implements transaction.Documented. It returns what the history records about the applied spec, such as its
// source and digest.
func (t *task) Document() *history.Document {
	return &history.Document{
		Source:        t.Source,
		Digest:        t.Host.Spec.Digest(),
		Redacted:      true,
		AllowLockout:  t.Env.AllowLockout,
		AffectsAccess: t.affectsAccess,
	}
}

// Record implements host.Recorder by adding a change to the undo log. If Keel edits the file rather than generates it,
// as with /etc/hosts, the entry notes that other programs edit the file too.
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
