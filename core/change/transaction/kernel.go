package transaction

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/report"
)

// storesSettings matches commands that can block remote access and that save their settings in their own files, such as
// ufw enable. Even if a rollback restores the kernel's state, such a lockout would return at the next boot.
var storesSettings = regexp.MustCompile(`\b(ufw (--force )?(enable|default|deny|reject|delete|insert|prepend)` +
	`|firewall-cmd [^;&|\n]*--(remove|set|change|panic|add-rich)[\w-]*|nmcli c\w* (add|mod|del)\w*|netplan set|netfilter-persistent save` +
	`|systemctl (--now )?(enable (--now )?(` + firewalls + `|` + networkServices + `)|(disable|mask) (--now )?(` + networkServices + `)))\b`)

// checkRevertible rejects a script such as "ufw enable" that has no undo script, if the change is
// going to wait for keel confirm. The user would count on an automatic rollback, but Keel could not
// revert a lockout that this script causes.
func (t *Transaction) checkRevertible(c *change, effects []drift.Effect) error {
	waits := t.ConfirmWithin > 0 || (t.DryRun && t.ConfirmAtTerminal && t.atRemoteTerminal())

	for _, e := range effects {
		if !waits || !e.NoUndo || !storesSettings.MatchString(e.Subject) {
			continue
		}

		script := storesSettings.FindString(e.Subject)
		if c.HidesOutput() {
			script = "a command"
		}

		return fmt.Errorf("%s could lock you out, and Keel could not revert it\n"+
			"give the command a name and an undo script, or go ahead with --confirm-within 0", script)
	}

	return nil
}

// saveKernel takes a snapshot of the running firewall and network if effects may change them, so
// that a rollback can restore them. It does nothing in an agent.
func (t *Transaction) saveKernel(ctx context.Context, c *change, effects []drift.Effect) error {
	// On an agent's host, programs such as kube-proxy change rules and routes all the time. A
	// command keeps two snapshots: c.kernel to roll back the document, and t.kernel to roll back
	// the whole command.
	isNeedless := t.DryRun && t.ConfirmWithin == 0
	if t.Agent || isNeedless || t.env.Root != "/" || !Booted(&t.tree.View) {
		return nil
	}

	runsAnything := t.ConfirmWithin > 0 && slices.ContainsFunc(effects, func(e drift.Effect) bool { return e.Unknown })
	changesNetwork := affects(ofNetwork, c.Document, effects)

	if !runsAnything && !changesNetwork && !affects(ofFirewall, c.Document, effects) {
		return nil
	}

	if c.kernel == nil {
		c.kernel = new(netstate.Snapshot)
	}

	err := c.kernel.SaveFirewall(ctx, t.env.Run)
	if changesNetwork {
		err = errors.Join(err, c.kernel.SaveNetwork(ctx, t.env.Run))
	}

	if t.DryRun {
		return nil // a dry run only needs to know which scripts the snapshot covers
	}

	if err != nil {
		t.env.Note(c.Name, "a rollback may not restore the running firewall and network: "+report.OneLine(err))
	}

	t.kernel = t.kernel.Or(c.kernel)

	if t.Watchdog != nil {
		if err := t.Watchdog.SetKernel(ctx, c.kernel); err != nil {
			return err
		}
	}

	if t.confirmation == nil {
		return nil // record passes the snapshot to the Confirm watchdog when it arms that watchdog
	}

	return t.confirmation.watchdog.SetKernel(ctx, t.kernel)
}
