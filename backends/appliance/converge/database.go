package converge

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/core/drift"
)

const (
	readOnlyDropIn = "/etc/mysql/mariadb.conf.d/99-keel-read-only.cnf"
	readOnlyMarker = "# written by keel"
)

// planReadOnly plans the steps that make a MariaDB replica read-only, both now and after a restart.
// On a writable server that is no longer a replica, it removes Keel's option file. It never makes a
// running server writable, because the server may be a former primary that was made read-only after
// a failover.
func planReadOnly(ctx context.Context, p *plan) error {
	// Change nothing while the observed role differs from the declared one, except in a pair of
	// nodes with a virtual IP.
	finding, observed := p.report.At(p.fields[0])
	if !observed || finding.Verdict == drift.Unreadable {
		return nil // the ReportOnly target of the database section reports the reason
	}

	role, _ := p.report.At(drift.Path{"database", "server", "role"})
	inPair := p.spec.Has("appliance", "vip") // the two nodes of a pair are expected to swap roles
	roleDrifts := !inPair && role.Observed != p.spec.Text("database", "server", "role")
	replica := finding.Declared == true

	switch {
	case roleDrifts && p.drifted():
		return errors.New("this field is not corrected while database.server.role drifts: correct the spec or the server first")
	case roleDrifts:
		return nil
	case !replica && p.drifted():
		return errors.New("not corrected: " + finding.Hint)
	}

	persistent, err := startsReadOnly(ctx, p)
	switch {
	case err != nil:
		return err
	case replica && (p.drifted() || !persistent):
		planReplica(ctx, p)
	case !replica && p.exists(readOnlyDropIn) && !p.foreign(readOnlyDropIn, readOnlyMarker):
		p.remove(ctx, readOnlyDropIn)
	case !replica && persistent:
		return errors.New(
			"the server would reject writes after a restart: remove read_only from the option files in /etc/mysql")
	}

	return nil
}

func planReplica(ctx context.Context, p *plan) {
	p.claim(readOnlyDropIn, readOnlyMarker)

	text := readOnlyMarker + " because this server is a replica\n[mysqld]\nread_only = ON\n"
	if written := p.write(ctx, readOnlyDropIn, text, "0644"); !written && !p.drifted() {
		p.fail(errors.New("another file overrides " + readOnlyDropIn + ": remove read_only from the other option file"))
	}

	if p.drifted() {
		step := p.command(
			"reject writes on the replica", defaultTimeout, "mariadb", "--execute",
			"SET GLOBAL read_only = ON",
		)

		undo := `! pidof mariadbd || mariadb --execute 'SET GLOBAL read_only = OFF'`

		p.changes = append(p.changes, p.undoneLastBy(step, "sh", "-c", undo))
	}
}

// startsReadOnly reports whether MariaDB's option files turn read_only on, so that the server is read-only after a
// restart.
func startsReadOnly(ctx context.Context, p *plan) (readOnly bool, err error) {
	defaults := p.host.Query(ctx, "mariadbd", "--print-defaults")
	if !defaults.OK() {
		return false, errors.New(defaults.Problem.Reason)
	}

	for _, option := range conf.Words(strings.ReplaceAll(strings.ToLower(defaults.Text), "_", "-")) {
		if name, value, _ := strings.Cut(option, "="); name == "--read-only" {
			readOnly = !slices.Contains([]string{"0", "off", "false"}, value)
		}
	}

	return readOnly, nil
}
