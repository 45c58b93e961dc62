package packages

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/debtest"
)

func TestApt_transactions(t *testing.T) {
	t.Parallel()

	root, run := inARoot()[0].boot(t)
	h := &installed{T: t, root: root, run: run, packages: "apt"}
	log := contract.Open(t, root).UndoLog("/var/lib/keel/undo")

	h.sh(debtest.Functions + `echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast; rm -f /var/lib/apt/lists/deb*
		offer web 1.4; offer linux-image-6.1 6.1; install_now web linux-image-6.1
		mkdir -p /proc/sys/kernel; echo 6.1 >/proc/sys/kernel/osrelease`)

	for _, step := range []struct {
		script  string
		params  string
		wantErr string
		version string // of web afterwards
		record  string // the newest one about packages
	}{
		{":", "name=linux-image-6.1 ensure=absent", "running kernel", "1.4", ""},
		{"script postinst false; offer web 1.5", "upgrade=a", "earlier versions again", "1.4", "[web 1.4 -> 1.5]"},
		{"offer web 1.6", "upgrade=a", "", "1.6", "[web 1.4 -> 1.6]"},
		{"offer web 1.7", "upgrade=a", "", "1.6", "[web 1.4 -> 1.6]"},
		{"offer web 2.0", "name=web version=2.0", "", "2.0", "package web: web changes its series"},
	} {
		h.sh(debtest.Functions + step.script)

		r := drift.Ensure(t.Context(), h.target(contract.Machine(t, root, run).WithUndo(log), step.params), drift.Options{})
		if (r.Err == nil) != (step.wantErr == "") || !strings.Contains(fmt.Sprint(r.Err), step.wantErr) {
			t.Errorf("%s: got %v, want %q", step.params, r.Err, step.wantErr)
		}

		if status, record := h.status("web"), newestTransaction(log); status != "ii "+step.version || !strings.HasPrefix(record, step.record) {
			t.Errorf("%s: dpkg says %q, and the record is %q", step.params, status, record)
		}
	}
}

func TestApt_installsANewSeriesLastAndForGood(t *testing.T) {
	t.Parallel()

	root, run := inARoot()[0].boot(t)
	h := &installed{T: t, root: root, run: run, packages: "apt"}
	log := contract.Open(t, root).UndoLog("/var/lib/keel/undo")

	h.sh(debtest.Functions + `echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast; rm -f /var/lib/apt/lists/deb*
		offer web 1.1; offer db 1.1; install_now web db
		script postinst false; suite=test-security offer db 2.0; refresh`)

	for _, step := range []struct {
		script string
		want   string
	}{
		{"script postinst false; offer web 1.2", "web ii 1.1, db ii 1.1"},
		{"offer web 1.3", "web ii 1.3, db iF 2.0"},
	} {
		h.sh(debtest.Functions + step.script)

		r := drift.Ensure(t.Context(), h.target(contract.Machine(t, root, run).WithUndo(log), "upgrade=a"), drift.Options{})
		if got := "web " + h.status("web") + ", db " + h.status("db"); got != step.want || r.Err == nil {
			t.Fatalf("after %s: got %s, %v", step.script, got, r.Err)
		}
	}
}

func newestTransaction(log *host.UndoLog) (text string) {
	records, _ := log.Records()

	for _, r := range records {
		switch {
		case r.Void:
		case r.Irreversible != "":
			text = r.Irreversible
		case r.Transaction() != nil:
			text = fmt.Sprint(r.Transaction())
		}
	}

	return text
}

var _ handler.TransactionReverter = Handler{}
