// Package monit renders the files that Keel manages for the Monit daemon, and reads Monit's settings and status.
//
// [Settings] holds the relevant parts of Monit's own configuration, and renders two files: the resource checks of the
// spec's monitor section, and the service checks of the manifests. [Services] records where the checked services
// listen, and [Status] lists the checks that Monit is running. The packages converge and derived write and compare the
// files, and observe/system reads the settings and the status.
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

// The paths and names of Monit's files and unit on the host.
const (
	// ChecksFile holds the resource checks of the spec's monitor section.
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
	// hasHTTPD is set if a file that Keel does not manage configures Monit's HTTP interface. Keel then omits its own
	// "set httpd" statement. Monit has a single access list, so Keel's statement would lock out the clients that the
	// other file allows.
	hasHTTPD bool
}

// ReadSettings reads Monit's control file and the files that it includes. Without a control file, it returns Debian's
// defaults.
func ReadSettings(insp observe.Inspector) (Settings, *drift.Unknown) {
	s := Settings{Cycle: defaultCycle, Keel: "/usr/bin/keel"}
	if packaged, _ := insp.Exists(s.Keel); !packaged {
		if local, _ := insp.Exists("/usr/local/bin/keel"); local {
			s.Keel = "/usr/local/bin/keel"
		}
	}

	daemon, problem := insp.Directives(ControlFile, "", func(text string) ([]conf.Directive, error) {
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

// Includes reports whether Monit's configuration includes the given file. If there is no control file, Includes returns
// true, because Debian's default control file includes /etc/monit/conf.d.
func (s Settings) Includes(file string) bool {
	return !s.configured || slices.ContainsFunc(s.includes, func(pattern string) bool {
		ok, _ := path.Match(path.Clean(pattern), file)
		return ok
	})
}

// Cycles converts minutes to a number of poll cycles, rounding up.
func (s Settings) Cycles(minutes int) int { return (minutes*60 + s.Cycle - 1) / s.Cycle }

// Running reports whether the Monit daemon is running. The host must be booted. Running looks for the process instead
// of asking systemd, because systemd considers Debian's init script active even after Monit has exited.
func Running(ctx context.Context, insp observe.Inspector) (bool, error) {
	return insp.Succeeds(ctx, 1, "pidof", "-c", "monit")
}
