package manifest

import (
	"fmt"
	"slices"

	"gopkg.in/yaml.v3"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/statefile"
)

// RecordFile lists the overlays that the spec declared at the last apply. When the spec does not mention an overlay,
// this file lets Keel distinguish two cases. An overlay that a package upgrade added gets its default state. An overlay
// that was removed from the spec, perhaps by accident, is an error.
const RecordFile = "/var/lib/keel/spec/overlays.yaml"

// recordVersion is the format version of RecordFile. Unlike Keel's other records, this file is YAML and may lack a
// version, because the tools that managed appliances before Keel also write the file.
const recordVersion = 1

type record struct {
	Version   int      `yaml:"formatVersion"`
	Appliance string   `yaml:"appliance"`
	Overlays  []string `yaml:"overlays"`
}

// Record returns the content of RecordFile, which lists the overlays that a spec declares. The next apply uses that
// list to notice an overlay that was removed from the spec.
func Record(spec *apispec.Spec) string {
	names := slices.DeleteFunc(spec.Keys("overlays"), func(name string) bool {
		return !spec.Has("overlays", name)
	})

	slices.Sort(names)
	declared := record{Version: recordVersion, Appliance: spec.Text("appliance", "name"), Overlays: names}
	text, _ := yaml.Marshal(declared) // strings always encode

	return "# written by keel\n" + string(text)
}

// readRecord reads which overlays the spec declared at the last apply. It returns an empty record if RecordFile is
// missing or invalid, or belongs to another appliance. The only error is a format version that is newer than this Keel
// supports.
func readRecord(insp observe.Inspector, appliance string) (record, error) {
	var last record

	// After a value of another type, the decoder still fills the remaining fields.
	err := yaml.Unmarshal([]byte(insp.ReadFile(RecordFile).Text), &last)

	if last.Version > recordVersion {
		return record{}, &statefile.NewerError{Name: RecordFile, Version: last.Version, Supported: recordVersion}
	}

	valid := err == nil && last.Appliance == appliance
	if !valid {
		return record{}, nil
	}

	return last, nil
}

// A Selection holds the manifests of an appliance, its bases and its overlays (optional components), together with the
// choice of which overlays are enabled.
type Selection struct {
	*Chain
	States   map[string]string // Enabled or Disabled, by overlay name
	Warnings []string
}

// SelectDefaults enables or disables each overlay as the manifests specify for an installation mode, such as "simple".
func (c *Chain) SelectDefaults(mode string) *Selection {
	s := &Selection{Chain: c, States: map[string]string{}}
	for name, ref := range c.Defaults {
		s.States[name] = ref.In(mode)
	}

	return s
}

// Select returns the state of each overlay according to insp.Spec, with the manifests' defaults for overlays that the
// spec omits. It returns an error if the overlays, secrets or options of the spec contradict the manifests.
func (c *Chain) Select(insp observe.Inspector) (*Selection, error) {
	last, err := readRecord(insp, c.Top().Name)
	if err != nil {
		return nil, err
	}

	v := &validator{}
	s := c.selectOverlays(v, insp, last.Overlays)
	c.checkSecrets(v, insp)
	c.checkOptions(v, insp)

	problems := insp.Spec.Get().Locate(nil, v.problems)
	return s, report.Invalid(problems.Err())
}

// selectOverlays decides whether each overlay is enabled or disabled, and records any problems in the validator. The
// last argument lists the overlays that the spec declared at the last apply.
func (c *Chain) selectOverlays(v *validator, insp observe.Inspector, declaredBefore []string) *Selection {
	spec := insp.Spec

	s := c.SelectDefaults(spec.Text("installation", "mode"))
	for _, name := range spec.Keys("overlays") {
		_, known := s.States[name]
		v.require(known, key("overlays", name), "appliance %s has no such overlay", c.Top().Name)
	}

	for _, overlay := range c.Overlays {
		at := key("overlays", overlay.Name)
		state := s.States[overlay.Name]

		switch {
		case spec.Has(at...):
			s.States[overlay.Name] = spec.Text(at...)
		case slices.Contains(declaredBefore, overlay.Name):
			v.problems.Add(at, "was declared at the last apply and is now missing: set it to enabled or disabled")
		case state == "" || state == Ask:
			v.problems.Add(at, "is missing and has no default in this installation.mode: set it to enabled or disabled")
		default:
			s.Warnings = append(s.Warnings, fmt.Sprintf("%s: not declared (default: %s)", at, state))
		}

		if s.States[overlay.Name] != Enabled {
			continue
		}
		for _, name := range overlay.Requires {
			v.require(s.States[name] == Enabled, at, "requires overlay %s to be enabled", name)
		}
	}

	return s
}

func (c *Chain) checkSecrets(v *validator, insp observe.Inspector) {
	for _, name := range insp.Spec.Keys("secrets") {
		at := key("secrets", name)

		secret, declared := c.secret(name)
		builtIn := slices.Contains([]string{"root_password", "db_password", "app_password"}, name)
		v.require(declared || builtIn, at, "unknown secret: no manifest declares it")

		switch secret.Generate {
		case "never":
			v.require(!insp.Spec.Has(at.Key("generate")...), at, "cannot be generated: use {file: PATH}")
		case "required":
			v.require(!insp.Spec.Has(at.Key("file")...), at, "must be generated: use generate: true")
		}
	}
}

func (c *Chain) checkOptions(v *validator, insp observe.Inspector) {
	known := map[string]bool{}
	for _, appliance := range c.Appliances {
		for _, option := range appliance.Options {
			known[option.Name] = true

			at := key("app", "options", option.Name)
			if insp.Spec.Has(at...) {
				v.problems.Check(at, option.check(insp.Spec.Get(at...)))
			} else {
				v.require(option.Default != nil, at, "is required by appliance %s", appliance.Name)
			}
		}
	}

	for _, name := range insp.Spec.Keys("app", "options") {
		v.require(known[name], key("app", "options", name), "unknown option: no manifest declares it")
	}
}

// Active returns the manifests that are in effect: those of the appliance, its bases, and its
// enabled optional components (overlays).
func (s *Selection) Active() []*Manifest {
	return slices.DeleteFunc(slices.Clone(s.Members), func(m *Manifest) bool {
		return m.Kind == Overlay && s.States[m.Name] != Enabled
	})
}

// Processes returns the processes that should be running.
func (s *Selection) Processes() []Process { return processes(s.Active()) }

// Ports returns the sorted ports on which the active processes listen with the given exposure (Loopback, Mesh or
// Public) and protocol (tcp or udp).
func (s *Selection) Ports(expose, protocol string) (ports []int) {
	for _, p := range s.Processes() {
		for _, l := range p.Listen {
			if l.Expose == expose && l.Protocol == protocol {
				ports = append(ports, l.Port)
			}
		}
	}

	slices.Sort(ports)
	return ports
}
