package manifest

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/report"
)

// Path returns the path at which the manifest with the given kind and name is installed. The kind is Appliance or
// Overlay.
func Path(kind, name string) string {
	return "/usr/share/keel/" + kind + "s/" + name + ".yaml"
}

// A Catalog gives access to the manifests that are installed on a host. Errors from loading a manifest carry exit code
// 2 if the manifest is unreadable, and exit code 3 if it is invalid.
type Catalog struct{ Host observe.Inspector }

func unreadable(err error) error {
	return &report.ExitError{Code: report.ExitUnreadable, Err: err}
}

// Names lists the installed manifests of a kind.
func (c Catalog) Names(kind string) ([]string, error) {
	names, problem := c.Host.Glob(Path(kind, "*"))
	if problem != nil {
		return nil, unreadable(errors.New(problem.Reason))
	}

	for i, file := range names {
		names[i] = strings.TrimSuffix(path.Base(file), ".yaml")
	}

	return names, nil
}

// Load reads and validates an installed manifest.
func (c Catalog) Load(kind, name string) (*Manifest, error) {
	if !manifestName.MatchString(name) {
		return nil, unreadable(fmt.Errorf("%q is not a valid %s name", name, kind))
	}

	file := c.Host.ReadFile(Path(kind, name))
	if !file.OK() {
		return nil, unreadable(errors.New(file.Problem.Reason))
	}

	return c.Parse(kind, file.Source, file.Text)
}

// Parse decodes and validates the text of one manifest, without loading its base or its overlays. The source argument
// is the file's path, whose last element must match the manifest's name. If a kind is given, the manifest must be of
// that kind.
func (c Catalog) Parse(kind, source, text string) (*Manifest, error) {
	value, err := document.ReadOne([]byte(text))
	if err == nil && (value == nil || value.Kind != document.Mapping) {
		err = errors.New("top level must be a mapping")
	}
	if err != nil {
		return nil, unreadable(report.Named(source, err))
	}

	value, problems := value.Merged()
	if len(problems) > 0 {
		return nil, unreadable(report.Named(source, problems.Err()))
	}

	v := validator{Manifest: &Manifest{Source: source, Text: text, value: value}, host: c.Host}
	problems = document.Decoder{}.Decode(value, v.Manifest)
	v.require(kind == "" || kind == v.Kind, key("kind"), "must be %s", kind)
	v.validate()

	if err := value.Locate(problems, v.problems).Err(); err != nil {
		return nil, report.Invalid(report.Named(source, err))
	}

	return v.Manifest, nil
}

// Top returns the name of the installed appliance that is not the base of any other, or "" if no appliance is
// installed. It returns an error if the installed appliances do not form a single chain.
func (c Catalog) Top() (string, error) {
	names, err := c.Names(Appliance)
	if len(names) == 0 {
		return "", err
	}

	tops := slices.Clone(names)
	for _, name := range names {
		m, err := c.Load(Appliance, name)
		if err != nil {
			return "", err
		}

		tops = slices.DeleteFunc(tops, func(top string) bool { return top == m.Base })
	}

	if len(tops) != 1 {
		return "", fmt.Errorf("the installed appliances do not form a single chain: %s", strings.Join(names, ", "))
	}

	return tops[0], nil
}

// A Chain holds the manifests of an appliance, of the appliances that it is built on, and of all their overlays. For
// example, the appliance "web" may be built on the appliance "core".
type Chain struct {
	Appliances []*Manifest           // from core to the top appliance
	Overlays   []*Manifest           // each overlay comes after the overlays that it requires
	Members    []*Manifest           // each appliance, followed by its overlays
	Defaults   map[string]OverlayRef // the default states, by overlay name
}

// Top returns the manifest of the appliance itself, as opposed to those of the appliances that it
// is built on.
func (c *Chain) Top() *Manifest { return c.Appliances[len(c.Appliances)-1] }

// String returns the names of the appliances, starting with core and separated by commas.
func (c *Chain) String() string {
	var names []string
	for _, m := range c.Appliances {
		names = append(names, m.Name)
	}

	return strings.Join(names, ", ")
}

// Chain loads and resolves an installed appliance.
func (c Catalog) Chain(name string) (*Chain, error) {
	m, err := c.Load(Appliance, name)
	if err != nil {
		return nil, err
	}

	return c.Resolve(m)
}

// Resolve loads all manifests that m depends on, and validates them together. If m is an overlay, only the Overlays
// field of the result is filled.
func (c Catalog) Resolve(m *Manifest) (*Chain, error) {
	chain := &Chain{Defaults: map[string]OverlayRef{}}
	var err error
	if m.Kind == Overlay {
		err = c.addOverlay(chain, m, nil)
	} else {
		err = c.addAppliance(chain, m, nil)
		if err == nil {
			err = errors.Join(checkUnique(chain.Members), chain.checkRequires(), chain.checkApplication())
		}
	}

	if err != nil {
		return nil, report.Invalid(report.Named(m.Source, err))
	}

	return chain, nil
}

// addAppliance adds an appliance to the chain: first its bases, then the appliance itself, and then its overlays. The
// trail lists the appliances that the recursion has passed through, and serves to detect cycles.
func (c Catalog) addAppliance(chain *Chain, m *Manifest, trail []string) error {
	if slices.Contains(trail, m.Name) {
		return fmt.Errorf("base: cycle %s", strings.Join(append(trail, m.Name), " -> "))
	}

	if m.Base != "none" {
		base, err := c.Load(Appliance, m.Base)
		if err != nil {
			return report.Named("base of "+m.Name, err)
		}

		if err := c.addAppliance(chain, base, append(trail, m.Name)); err != nil {
			return err
		}
	}

	chain.Appliances = append(chain.Appliances, m)
	chain.Members = append(chain.Members, m)

	// Iterate over the YAML entries, because the map m.Overlays does not keep the order of the file.
	listed := cmp.Or(m.value.Get("overlays"), &document.Value{})
	for _, entry := range listed.Entries {
		name := entry.Key.Text
		if _, inherited := chain.Defaults[name]; inherited {
			return fmt.Errorf("overlays.%s: listed by %s and by one of its bases", name, m.Name)
		}

		overlay, err := c.Load(Overlay, name)
		if err == nil {
			err = c.addOverlay(chain, overlay, nil)
		}
		if err != nil {
			return report.Named("overlays."+name, err)
		}

		chain.Defaults[name] = m.Overlays[name]
		chain.Members = append(chain.Members, overlay)
	}

	return checkProcesses(m, chain.Members)
}

// addOverlay adds an overlay to the chain, after the overlays that it requires. The trail lists the overlays that the
// recursion has passed through, and serves to detect cycles.
func (c Catalog) addOverlay(chain *Chain, m *Manifest, trail []string) error {
	if slices.Contains(trail, m.Name) {
		return fmt.Errorf("requires: cycle %s", strings.Join(append(trail, m.Name), " -> "))
	}
	if slices.ContainsFunc(chain.Overlays, func(o *Manifest) bool { return o.Name == m.Name }) {
		return nil
	}

	for _, name := range m.Requires {
		required, err := c.Load(Overlay, name)
		if err != nil {
			return report.Named(m.Name+" requires "+name, err)
		}

		if err := c.addOverlay(chain, required, append(trail, m.Name)); err != nil {
			return err
		}
	}

	chain.Overlays = append(chain.Overlays, m)
	return nil
}

func (c *Chain) checkRequires() error {
	var errs []error
	for _, o := range c.Overlays {
		for _, mode := range Modes() {
			state := c.Defaults[o.Name].In(mode)
			if state == Ask && o.Screen == "" {
				errs = append(errs, fmt.Errorf(
					"overlays.%s.%s: ask requires an overlay whose manifest sets screen", o.Name, mode))
			}

			for _, name := range o.Requires {
				ref, listed := c.Defaults[name]
				if !listed || (state != Disabled && ref.In(mode) != Enabled) {
					errs = append(errs, fmt.Errorf("overlays.%s.%s: requires %s, which is not listed or not enabled",
						o.Name, mode, name))
				}
			}
		}
	}

	return errors.Join(errs...)
}

// checkUnique rejects names, units and ports that are declared twice.
func checkUnique(members []*Manifest) error {
	var errs []error
	owners := map[string]string{}
	for _, m := range members {
		claim := func(item string) {
			if owner, taken := owners[item]; taken {
				errs = append(errs, fmt.Errorf("%s is declared by %s and again by %s", item, owner, m.Name))
			}

			owners[item] = m.Name
		}

		for _, p := range m.Processes {
			claim("process " + p.Name)
			// If two overlays shared a unit, disabling one overlay would stop the process of the other.
			claim("unit " + p.Unit)

			for _, l := range p.Listen {
				claim(fmt.Sprintf("port %d/%s", l.Port, l.Protocol))
			}
		}

		for _, c := range m.Checks {
			claim("check " + c.Name)
		}

		for _, s := range m.Secrets {
			claim("secret " + s.Name)
		}

		for _, o := range m.Options {
			claim("option " + o.Name)
		}
	}

	return errors.Join(errs...)
}

// checkProcesses returns an error if a health check in the manifest refers to an unknown process. A process is known if
// one of the manifests in the scope argument declares it.
func checkProcesses(m *Manifest, scope []*Manifest) error {
	for _, c := range m.Checks {
		known := slices.ContainsFunc(processes(scope), func(p Process) bool { return p.Name == c.Process })
		if c.Process != "" && !known {
			return fmt.Errorf("check %s refers to the unknown process %s", c.Name, c.Process)
		}
	}

	return nil
}

func processes(members []*Manifest) (all []Process) {
	for _, m := range members {
		all = append(all, m.Processes...)
	}
	return all
}

func (c *Chain) secret(name string) (Secret, bool) {
	for _, m := range c.Members {
		for _, s := range m.Secrets {
			if s.Name == name {
				return s, true
			}
		}
	}

	return Secret{}, false
}
