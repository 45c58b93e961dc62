// Package manifest loads and validates the manifests that appliance and overlay packages install. A manifest describes
// the processes, ports and health checks of an appliance or an overlay.
//
// A [Catalog] loads each [Manifest] from a host, and resolves an appliance into a [Chain] with its bases and overlays.
// A [Selection] adds which overlays the instance spec enables. The packages monit and firewall derive Monit's checks
// and the firewall rules from a Selection. The appliance commands and the packages derived and converge also call this
// package.
package manifest

import (
	"strings"

	"github.com/tlspu/keel/api/document"
)

// The kinds of manifest.
const (
	Overlay   = "overlay"
	Appliance = "appliance"
)

// The states of an overlay. Ask is valid only as a manifest's default.
const (
	Enabled  = "enabled"
	Disabled = "disabled"
	Ask      = "ask"
)

// The values of Listener.Expose, which specify who may connect to a port.
const (
	Loopback = "loopback"
	Mesh     = "mesh" // only peers on the WireGuard overlay network
	Public   = "public"
)

// Modes lists the installation modes. A spec chooses one, and the mode determines which overlays are enabled by
// default.
func Modes() []string { return []string{"simple", "cloud_simple", "cloud_advanced"} }

// A Manifest describes the processes, ports and health checks of an appliance or of an overlay, which is an optional
// component such as a cache.
type Manifest struct {
	Version   int       `yaml:"manifest_version"`
	Kind      string    `yaml:"kind"`
	Name      string    `yaml:"name"`
	Title     string    `yaml:"title"`
	Summary   string    `yaml:"summary"`
	Processes []Process `yaml:"processes,omitempty"`
	Checks    []Check   `yaml:"checks,omitempty"`
	Secrets   []Secret  `yaml:"secrets,omitempty"`
	Hooks     Hooks     `yaml:"hooks,omitempty"`

	// Overlays only.
	Requires []string `yaml:"requires,omitempty"`
	Provides struct {
		Engine string `yaml:"engine"`
	} `yaml:"provides,omitempty"`
	Data   []Data `yaml:"data,omitempty"`
	Screen string `yaml:"screen,omitempty"`

	// Appliances only.
	Base     string                `yaml:"base,omitempty"`
	Overlays map[string]OverlayRef `yaml:"overlays,omitempty"`
	Options  []Option              `yaml:"options,omitempty"`
	Application

	// Source is the path of the manifest file, for messages. Text is the content of the file.
	Source string
	Text   string
	value  *document.Value
}

// PerMode holds a value for each installation mode: simple, cloud_simple and cloud_advanced.
type PerMode struct {
	Simple        string `yaml:"simple"`
	CloudSimple   string `yaml:"cloud_simple"`
	CloudAdvanced string `yaml:"cloud_advanced"`
}

// In returns the value for a mode, or "" for an unknown mode.
func (p PerMode) In(mode string) string {
	switch mode {
	case "simple":
		return p.Simple
	case "cloud_simple":
		return p.CloudSimple
	case "cloud_advanced":
		return p.CloudAdvanced
	}

	return ""
}

// An OverlayRef adds an overlay to an appliance, with its default state in each mode.
type OverlayRef struct {
	PerMode
	Version string `yaml:"version,omitempty"`
}

// A Process is a systemd service that Monit watches.
type Process struct {
	Name    string          `yaml:"name"`
	Unit    string          `yaml:"unit"`
	Listen  []Listener      `yaml:"listen,omitempty"`
	Restart *document.Value `yaml:"restart,omitempty"` // "never" or a RestartLimit
	// Limit is the decoded form of Restart, with defaults applied. Validation sets Limit, which is nil if Restart is
	// "never".
	Limit *RestartLimit
}

// A RestartLimit makes Monit give up on a process after Attempts restarts within WithinCycles poll cycles.
type RestartLimit struct {
	Attempts     int `yaml:"attempts"`
	WithinCycles int `yaml:"within_cycles"`
}

// A Listener is a port that a process listens on.
type Listener struct {
	Port     int    `yaml:"port"`
	Protocol string `yaml:"protocol"`
	Expose   string `yaml:"expose"`
	Address  string `yaml:"address,omitempty"`
}

// A Check is a health probe that Monit runs, such as an HTTP request to a port.
type Check struct {
	Name        string   `yaml:"name"`
	Type        string   `yaml:"type"`
	OnFailure   string   `yaml:"on_failure"`
	Process     string   `yaml:"process,omitempty"`
	EveryCycles *int     `yaml:"every_cycles,omitempty"`
	Address     string   `yaml:"address,omitempty"`
	Port        int      `yaml:"port,omitempty"`
	Path        string   `yaml:"path,omitempty"`
	Expect      int      `yaml:"expect,omitempty"`
	TLS         bool     `yaml:"tls,omitempty"`
	Protocol    string   `yaml:"protocol,omitempty"`
	Command     []string `yaml:"command,omitempty"`
}

// A Secret names a confidential value, such as a database password, that an instance spec may set in its secrets
// section.
type Secret struct {
	Name        string `yaml:"name"`
	Description string `yaml:"description"`
	Generate    string `yaml:"generate"`
	Shared      bool   `yaml:"shared,omitempty"`
}

// An Option declares an application setting that an instance spec may set under app.options.
type Option struct {
	Name    string          `yaml:"name"`
	Type    string          `yaml:"type"`
	Default *document.Value `yaml:"default,omitempty"`
	Pattern string          `yaml:"pattern,omitempty"`
	Values  []string        `yaml:"values,omitempty"`
}

// Hooks lists the executables that a manifest ships.
type Hooks struct {
	FirstBoot []string `yaml:"first_boot,omitempty"`
	State     *struct {
		Path    string `yaml:"path"`
		Timeout *int   `yaml:"timeout,omitempty"` // seconds
	} `yaml:"state,omitempty"`
	Migrate *struct {
		Command []string `yaml:"command"`
		Needs   []string `yaml:"needs,omitempty"`
	} `yaml:"migrate,omitempty"`
}

// Data is a directory in which an overlay stores state.
type Data struct {
	Path        string `yaml:"path"`
	Replication string `yaml:"replication"`
	Backup      string `yaml:"backup"`
}

// Units returns the units of the manifest's processes.
func (m *Manifest) Units() (units []string) {
	for _, p := range m.Processes {
		units = append(units, p.Unit)
	}
	return units
}

// HookDir returns the directory of the programs that Keel runs when the overlay is enabled or disabled.
func (m *Manifest) HookDir() string { return "/usr/lib/keel/overlays/" + m.Name }

// has reports whether the manifest file sets a key, which is given as a dotted path such as "hooks.state".
func (m *Manifest) has(key string) bool {
	v := m.value
	for name := range strings.SplitSeq(key, ".") {
		v = v.Get(name)
	}

	return v != nil
}
