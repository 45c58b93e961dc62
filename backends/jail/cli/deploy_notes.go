package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/permission"
)

// noteNewAccess lists what each workload gets of its host that it did not have.
func (d *deployment) noteNewAccess(all verdicts) {
	socket, _ := filepath.Abs(d.server.Socket) // the requests have found it

	for _, o := range d.plan.Store.Where(application.Object.IsWorkload) {
		var had []string

		if old, _ := d.plan.Existing(o); len(old.Jails) > 0 && old.Jails[0].Record.Spec != nil {
			had = permission.HostAccess(old.Metadata, &old.Jails[0].Record.Spec.Spec, socket)
		}

		added := slices.DeleteFunc(permission.HostAccess(o.Metadata, o.Spec, socket), func(item string) bool {
			return slices.Contains(had, item)
		})

		if len(added) > 0 && all[o.ID()].refusal == nil {
			_, _ = fmt.Fprintf(d.env.Err, "Note: %s gets access to %s\n", o.ID(), document.Printable(strings.Join(added, ", ")))
		}
	}
}

// printFailedOutput prints the last lines of a version with Secrets that was rolled back. Its agent leaves them out of
// the error, which others can read. Here the Secrets are known, and are withheld.
func (d *deployment) printFailedOutput(ctx context.Context, o application.Object) {
	const maxLines = 10

	withholding, isComplete := d.secretsOf(o)

	now, _ := fetch[jailapi.JailStatus](ctx, d.server, jailapi.GetJail, o.Name, nil) // its error is reported already
	if now.FailedUpdate == "" || now.StartedAt == nil || !o.Spec.Sensitive() || !isComplete {
		return
	}

	var output strings.Builder

	logs := logsSettings{Client: *d.server, Tail: 1000, Since: d.began.Format(time.RFC3339Nano), Timestamps: true}
	_ = logs.copyAll(ctx, &output, []jailapi.JailStatus{now}, func(string) string { return "" }) // they are only a help

	var lines []string

	for line := range strings.Lines(output.String()) {
		stamp, text, _ := strings.Cut(strings.TrimSpace(line), " ")

		if written, err := time.Parse(time.RFC3339Nano, stamp); err == nil && written.Before(*now.StartedAt) {
			lines = append(lines, composePrefix(o.Name)+document.Printable(withholding.Replace(text)))
		}
	}

	_ = printLines(d.env.Err, lines[max(0, len(lines)-maxLines):])
}

// secretsOf returns what withholds the values in a workload's own Secret, and whether it has no others.
func (d *deployment) secretsOf(o application.Object) (withholding *strings.Replacer, isComplete bool) {
	var values []string

	for _, ref := range o.Spec.SecretKeys() {
		found, _ := d.plan.Store.Find(application.Object{Kind: apijail.SecretKind, Metadata: apijail.Metadata{Name: ref.Name}})

		doc, isDeclared := found.Document.(*apijail.Secret)
		if !isDeclared || len(doc.Data) > 0 {
			return nil, false
		}

		values = append(values, doc.StringData[ref.Key])
	}

	return compose.Withholding(values), d.isCompose
}
