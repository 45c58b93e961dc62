// Package monit reads Monit's settings and renders the Monit files that Keel manages.
package monit

import (
	"context"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// Files and names on the host.
const (
	// ChecksFile holds the resource checks of the monitor section.
	ChecksFile = "/etc/monit/conf.d/keel.conf"
	// ManifestFile holds the checks derived from the manifests. Monit reads it through ManifestLink.
	ManifestFile = "/etc/keel/monit/keel-manifest.conf"
	ManifestLink = "/etc/monit/conf.d/keel-manifest.conf"
	// Header starts every Monit file that Keel manages.
	Header      = "# written by keel"
	ControlFile = "/etc/monit/monitrc"
	Unit        = "monit.service"
)

// defaultCycle is Debian's poll interval in seconds.
const defaultCycle = 120

// Settings are the parts of Monit's own configuration that affect Keel's files.
type Settings struct {
	Cycle      int    // poll interval in seconds
	Keel       string // path of the binary that alerts run
	includes   []string
	configured bool
	// hasHTTPD is set if another file configures the HTTP interface. Monit has one access list, so
	// Keel's own settings would lock that file's clients out.
	hasHTTPD bool
}

// ReadSettings reads the control file and its includes.
func ReadSettings(h observe.Inspector) (Settings, *drift.Unknown) {
	s := Settings{Cycle: defaultCycle, Keel: "/usr/bin/keel"}
	if packaged, _ := h.Exists(s.Keel); !packaged {
		if local, _ := h.Exists("/usr/local/bin/keel"); local {
			s.Keel = "/usr/local/bin/keel"
		}
	}

	daemon, problem := h.Directives(ControlFile, "", func(text string) ([]conf.Directive, error) {
		s.configured = true
		directives := conf.ParseMonitSettings(text)
		for i, d := range directives {
			if d.Name == "httpd" && !strings.HasPrefix(text, Header) {
				s.hasHTTPD = true
			}

			if d.Name == conf.Include {
				s.includes = append(s.includes, d.Args[0])
				directives[i].Name = conf.IncludeIfExists
			}
		}

		return directives, nil
	})
	for _, d := range daemon {
		n, err := strconv.Atoi(d.Args[0])
		if d.Name == "daemon" && err == nil && n > 0 {
			s.Cycle = n
		}
	}

	return s, problem
}

// Includes reports whether Monit reads a file. Without a control file, Debian's is assumed.
func (s Settings) Includes(file string) bool {
	return !s.configured || slices.ContainsFunc(s.includes, func(pattern string) bool {
		ok, _ := path.Match(path.Clean(pattern), file)
		return ok
	})
}

// Cycles converts a duration to poll cycles, rounding up.
func (s Settings) Cycles(minutes int) int { return (minutes*60 + s.Cycle - 1) / s.Cycle }

// Running reports whether the daemon runs on a booted host. It checks the process, because
// systemd considers Debian's init script active even after Monit has exited.
func Running(ctx context.Context, h observe.Inspector) (bool, error) {
	return h.Succeeds(ctx, 1, "pidof", "-c", "monit")
}
