package monit

import (
	"context"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

var checkName = regexp.MustCompile(`(?m)^check \w+ (keel[_-]\S+)`)

// UnitCheck returns the name of the check that watches the unit of a process.
func UnitCheck(p manifest.Process) string { return "keel-unit-" + p.Name }

// Status lists the names of Keel's checks by their state in the running Monit daemon.
type Status struct {
	// Monitored lists the checks that Monit is running.
	Monitored []string
	// Unmonitored lists the checks that Monit has loaded but is not running, for example because a service has reached
	// its restart limit.
	Unmonitored []string
	// Missing lists the checks that are in Keel's files, but that Monit has not loaded.
	Missing []string
}

// ReadStatus asks the running Monit about the checks in Keel's files.
func ReadStatus(ctx context.Context, insp observe.Inspector) (s Status, problem *drift.Unknown) {
	out := summary(ctx, insp)
	if !out.OK() {
		return s, out.Problem
	}
	if !strings.Contains(out.Text, "Service Name") {
		return s, observe.UnexpectedOutput(out)
	}

	var loaded []string
	for _, line := range conf.Lines(out.Text) {
		name := conf.FirstWord(line)
		loaded = append(loaded, name)

		isOurs := strings.HasPrefix(name, "keel_") || strings.HasPrefix(name, "keel-")
		isOff := strings.Contains(line, "Not monitored") && !strings.Contains(line, "- monitor pending")
		if isOurs && (isOff || strings.Contains(line, "unmonitor pending")) {
			s.Unmonitored = append(s.Unmonitored, name)
		} else if isOurs {
			s.Monitored = append(s.Monitored, name)
		}
	}

	files := insp.ReadFile(ChecksFile).Text + "\n" + insp.ReadFile(ManifestLink).Text
	for _, match := range checkName.FindAllStringSubmatch(files, -1) {
		name := match[1]
		abbreviated := name[:min(len(name), nameColumn)]

		if !slices.Contains(loaded, name) && !slices.Contains(loaded, abbreviated) {
			s.Missing = append(s.Missing, name)
		}
	}

	return s, nil
}

// nameColumn is the width to which "monit summary" may truncate the name of a check.
const nameColumn = 31

// summary runs "monit summary". It retries for about five seconds, because Monit does not answer during a reload.
func summary(ctx context.Context, insp observe.Inspector) observe.Content {
	const script = `for try in 1 2 3 4 5 6 7 8 9 10; do monit -B summary && exit; sleep 0.5; done; exit 1`

	out := insp.Query(ctx, "sh", "-c", script)
	if !out.OK() {
		out.Problem = observe.Unknownf(out.Problem.Kind, "monit summary fails: check \"set httpd\" in %s", ControlFile)
	}

	out.Source = "monit summary"
	return out
}
