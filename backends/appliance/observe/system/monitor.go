package system

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

const (
	monitorFile = "/etc/monit/conf.d/keel.conf"
	// monitorHeader marks Monit files as managed by Keel.
	monitorHeader = "# written by keel"
	monitRC       = "/etc/monit/monitrc"
	// defaultCycle is the default time between two checks of Monit, in seconds.
	defaultCycle = 120
)

// ReadMonitor reads the checks in Keel's file for Monit.
func ReadMonitor(_ context.Context, h observe.Host) []observe.Reading {
	file := h.ReadFile(monitorFile)
	if file.Absent() {
		r := observe.Found(false, file.Source, "monitor", "enabled")
		r.Remark = "no Monit checks are installed"
		return []observe.Reading{r}
	}
	if !file.OK() {
		return []observe.Reading{observe.Unreadable(file.Problem, "monitor")}
	}
	if !strings.HasPrefix(file.Text, monitorHeader) {
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: file.Source + " was not written by keel"}, "monitor")}
	}
	cycle, included, problem := monitCycle(h, file.Text)
	services, _ := conf.ParseMonit(file.Text)
	c := checks{source: file.Source, cycle: cycle, problem: problem}
	enabled := observe.Found(included, file.Source, "monitor", "enabled")
	if !included {
		enabled.Note = fmt.Sprintf("%s does not include %s", h.DisplayPath(monitRC), file.Source)
	}
	c.all = append(c.all, enabled)
	for _, s := range services {
		c.service(s)
	}
	return c.all
}

// monitCycle returns the time between two checks in seconds, and whether Monit reads a
// file with that text. Without a readable monitrc it may read it.
func monitCycle(h observe.Host, own string) (cycle int, included bool, problem *drift.Unknown) {
	read := false
	settings, problem := h.Directives(monitRC, "", func(text string) ([]conf.Directive, error) {
		read, included = true, included || text == own
		_, settings := conf.ParseMonit(text)
		return settings, nil
	})
	cycle = defaultCycle
	for _, s := range settings {
		if n, err := strconv.Atoi(s.Args[0]); err == nil && n > 0 {
			cycle = n
		}
	}
	return cycle, included || !read || problem != nil, problem
}

// checks collects the readings below monitor.checks.
type checks struct {
	source  string
	cycle   int
	problem *drift.Unknown // set if the poll interval is unknown
	all     []observe.Reading
}

// service extracts the thresholds of one Monit service. All file systems share theirs.
func (c *checks) service(s conf.MonitService) {
	name, ok := strings.CutPrefix(s.Name, "keel_")
	if !ok {
		return
	}
	for _, t := range s.Tests {
		switch {
		case strings.HasPrefix(name, "disk_warn_"):
			c.add(t.Limit, "disk", "warn")
		case strings.HasPrefix(name, "disk_critical_"):
			c.add(t.Limit, "disk", "critical")
		case strings.HasPrefix(name, "inodes_critical_"):
			c.add(t.Limit, "inodes", "critical")
		case name == "memory", name == "swap", name == "cpu":
			c.add(t.Limit, name, "warn")
			c.minutes(t, name)
		case name == "load":
			c.add(t.Limit, "load_per_core", "warn")
			c.minutes(t, "load_per_core")
		case s.Type == "network" && t.What == "failed link":
			c.add(true, "network", s.Target, "link")
		case s.Type == "network" && (t.What == "upload >" || t.What == "download >"):
			c.add(t.Limit*8/1e6, "network", s.Target, "max_mbit")
			c.minutes(t, "network", s.Target)
		}
	}
}

// add records a value. Conflicting values make the field unknown.
func (c *checks) add(value any, path ...string) {
	r := observe.Found(value, c.source, append([]string{"monitor", "checks"}, path...)...)
	at := slices.IndexFunc(c.all, func(o observe.Reading) bool { return slices.Equal(o.Path, r.Path) })
	switch {
	case at < 0:
		c.all = append(c.all, r)
	case c.all[at].Value != value:
		c.all[at] = observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf("%s has more than one value of %s", c.source, r.Path)}, r.Path...)
	}
}

// minutes adds how long a test must fail. The comment of the test has the declared
// minutes, which count if they still give the number of cycles.
func (c *checks) minutes(t conf.MonitTest, path ...string) {
	path = append(slices.Clone(path), "for_minutes")
	if c.problem != nil {
		c.add(*c.problem, path...)
		return
	}
	minutes := float64(t.Cycles*c.cycle) / 60
	if t.Minutes > 0 && int(math.Ceil(float64(t.Minutes*60)/float64(c.cycle))) == t.Cycles {
		minutes = float64(t.Minutes)
	}
	c.add(minutes, path...)
}
