package cli_test

import (
	"fmt"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestComposePs_takesDockersTemplates(t *testing.T) {
	job := shopJail("job", apijail.Spec{ReadinessProbe: &apijail.Probe{}})
	job.Phase = jailapi.Running
	job.Running = true
	job.Ready = true

	socket := listen(t, agentWith(exitedDB(3), job))

	for format, want := range map[string]string{
		`{{.Name}}`: "shop-db\nshop-job\n",
		`{{.Service}}\t{{.State}}\t{{.ExitCode}}`: "db\texited\t3\njob\trunning\t0\n",
		`{{.Project}}:{{.Health}}`:                "shop:\nshop:healthy\n",
		`{{.Status}}`:                             "exited\nrunning (healthy)\n",
		`{{.Typo}}`:                               "can't evaluate field Typo",
		`{{.Name`:                                 "unclosed action",
		`yaml`:                                    "use table, json or a template",
	} {
		out, err := runLine(t.Context(), "compose ps --all --project-name=shop --format="+format+" --socket="+socket)

		isExpected := out == want || (out == "" && strings.Contains(fmt.Sprint(err), want))
		if !isExpected {
			t.Errorf("%s: got %q and %v, want %q", format, out, err, want)
		}
	}
}
