package ingress

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"regexp"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// lostWorkerPeriod is how long the status reports a worker that was killed.
const lostWorkerPeriod = 24 * time.Hour

// CopyOutput writes the lines that nginx has logged since a time.
type CopyOutput func(ctx context.Context, w io.Writer, since time.Time) error

// A workerWatch notices when a worker of nginx is killed. nginx replaces the worker at once, so the jail stays healthy,
// although the visitors of all sites have lost their connections. Only nginx's log shows the event.
type workerWatch struct {
	// answering is the PID of the worker that last reported the configuration's version, and checked is that PID at
	// the last search. Reading the log is expensive, so the watch only does so when the two differ.
	answering string
	checked   string
	searched  time.Time

	signal  string // the signal that has killed a worker, or ""
	noticed time.Time
}

// check returns a message if a worker was killed within lostWorkerPeriod, and since nginx last started.
func (w *workerWatch) check(ctx context.Context, copyOutput CopyOutput, nginx jailapi.JailStatus, now time.Time) string {
	since := now.Add(-lostWorkerPeriod)
	if nginx.StartedAt != nil && nginx.StartedAt.After(since) {
		since = *nginx.StartedAt
	}

	if w.answering != w.checked {
		w.search(ctx, copyOutput, since, now)
	}

	switch {
	case w.noticed.Before(since):
		return ""
	case nginx.OOMKills > 0:
		return "a worker of nginx was killed at its memory limit, which cut its connections: raise the agent's --ingress-memory"
	default:
		return fmt.Sprintf("a worker of nginx was killed by signal %s, which cut its connections: "+
			"see keel logs ingress on the node", w.signal)
	}
}

func (w *workerWatch) search(ctx context.Context, copyOutput CopyOutput, since, now time.Time) {
	if w.searched.After(since) {
		since = w.searched
	}

	// The pattern is anchored, because a visitor can put any text into the rest of a line.
	log := lastMatch{pattern: regexp.MustCompile(`^\S+ \S+ \[alert\] \d+#\d+: worker process \d+ exited on signal (\d+)`)}

	if copyOutput(ctx, &log, since) != nil {
		return // the next check searches again
	}

	w.checked = w.answering
	w.searched = now

	if log.group != "" {
		w.signal = log.group
		w.noticed = now
	}
}

// A lastMatch is a writer that keeps the first group of the last line that matches a pattern.
type lastMatch struct {
	pattern *regexp.Regexp
	group   string
	line    []byte // the beginning of the current line
}

func (m *lastMatch) Write(p []byte) (int, error) {
	const maxLine = 200

	for part := range bytes.Lines(p) {
		m.line = append(m.line, part[:min(len(part), maxLine-len(m.line))]...)

		if !bytes.HasSuffix(part, []byte("\n")) {
			break
		}

		if match := m.pattern.FindSubmatch(m.line); match != nil {
			m.group = string(match[1])
		}

		m.line = m.line[:0]
	}

	return len(p), nil
}
