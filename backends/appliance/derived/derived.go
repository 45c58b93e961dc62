// Package derived compares a host with the settings that Keel derives from the appliance's manifests: the state of the
// overlays, the Monit checks and the firewall. It never changes the host.
//
// Package appliance runs the targets from Targets for keel diff, and calls ReadName and ReadSelection for keel inspect.
// Package converge corrects the drift that the targets find, and uses ReadUnits and Unit to decide which systemd units
// to start or stop.
package derived

import (
	"bytes"
	"context"
	"strings"

	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// Targets returns the targets for the settings that Keel derives from the manifests, such as the firewall rules. They
// are in the order in which they are reported. Pass a nil selection if the spec names no appliance.
func Targets(insp observe.Inspector, selection *manifest.Selection) (all []drift.Target) {
	add := func(id string, compare compareFunc) {
		all = append(all, &target{id: id, host: insp, selection: selection, compare: compare})
	}

	if selection != nil {
		all = append(all, &overlays{insp, selection})
		add("derived.monit", monitFile)
		add("derived.monit.included", monitIncluded)
	}

	if insp.Spec.Has("firewall") {
		add("derived.firewall", firewallFile)
		add("derived.firewall.loaded", firewallLoaded)
	}

	if insp.Spec.Bool("firewall", "enabled") {
		add("derived.firewall.persistent", firewallPersistent)
		all = append(all, publicPorts{insp, selection})
	}

	return all
}

// Unresolved returns the target to use instead of Targets when the manifests are missing or invalid. It reports the
// overlays as unknown, with the given error as the reason.
func Unresolved(insp observe.Inspector, cause error) drift.Target {
	return &target{
		id:   "overlays",
		host: insp,
		compare: func(context.Context, observe.Inspector, *manifest.Selection) comparison {
			return comparison{
				declared: "the overlays of appliance " + insp.Spec.Text("appliance", "name"),
				observed: *observe.Unknownf(drift.Malformed, "%s", report.OneLine(cause)),
			}
		},
	}
}

// A comparison holds the declared and the observed value of one field. If the field stands for a file or a ruleset, the
// comparison also holds both texts, so that keel diff can show the difference.
type comparison struct {
	declared any
	observed any
	texts    drift.Texts
}

// A compareFunc determines the declared and the observed value of one field.
type compareFunc func(context.Context, observe.Inspector, *manifest.Selection) comparison

// A target compares the single field named by its ID.
type target struct {
	id        string
	host      observe.Inspector
	selection *manifest.Selection
	compare   compareFunc
}

func (t *target) ID() string { return t.id }

func (t *target) read(ctx context.Context) (comparison, error) {
	h, release, err := t.host.Open()
	if err != nil {
		return comparison{}, err
	}
	defer release()

	return t.compare(ctx, h, t.selection), ctx.Err()
}

func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	c, err := t.read(ctx)
	path := strings.Split(t.id, ".")
	return drift.State{{Path: path, Value: c.declared}}, drift.State{{Path: path, Value: c.observed}}, err
}

func (t *target) Texts(ctx context.Context) drift.Texts {
	c, err := t.read(ctx)
	if err != nil {
		return drift.Texts{Withheld: err.Error()}
	}

	return c.texts
}

// compareFile compares the content of the named file with want. Reports show description in place
// of the content. If the caller could not work out want, it passes the reason in problem, and the
// result is "unknown".
func compareFile(insp observe.Inspector, name, description, want string, problem *drift.Unknown) comparison {
	file := insp.ReadFile(name)
	c := comparison{declared: description}
	switch {
	case problem != nil:
		c.observed = *problem
	case file.Failed():
		c.observed = *file.Problem
	case file.Text == want:
		c.observed = description
	case file.OK():
		c.observed = "a file that differs from it"
		c.texts = drift.Texts{Name: name, Observed: []byte(file.Text), Declared: []byte(want)}
	}

	return c
}

// linksTo returns true if the named path is a symlink to the given target, and false if it is not. It returns a
// drift.Unknown if the path cannot be examined.
func linksTo(insp observe.Inspector, name, target string) any {
	if _, problem := insp.Exists(name); problem != nil {
		return *problem
	}

	actual, _ := insp.Files.Readlink(name)
	return actual == target
}

func monitFile(ctx context.Context, insp observe.Inspector, s *manifest.Selection) comparison {
	settings, problem := monit.ReadSettings(insp)
	want, _ := settings.RenderManifest(insp.Spec, s, monit.ReadServices(ctx, insp))
	c := compareFile(insp, monit.ManifestFile, "the file apply renders from the manifests", want, problem)
	if c.texts.Name == "" {
		return c
	}

	c.texts.Observed = []byte(monit.Redact(string(c.texts.Observed)))
	c.texts.Declared = []byte(monit.Redact(want))

	if bytes.Equal(c.texts.Observed, c.texts.Declared) {
		c.texts.Withheld = "only withheld values differ in " + monit.ManifestFile
	}

	return c
}

func monitIncluded(_ context.Context, insp observe.Inspector, _ *manifest.Selection) comparison {
	if !insp.Spec.Has("monitor") {
		return comparison{
			declared: drift.Skip{Reason: "the spec has no monitor section, so apply leaves the include as it is"},
		}
	}

	return comparison{
		declared: insp.Spec.Bool("monitor", "enabled"),
		observed: linksTo(insp, monit.ManifestLink, monit.ManifestFile),
	}
}

func firewallFile(_ context.Context, insp observe.Inspector, s *manifest.Selection) (c comparison) {
	if insp.Spec.Bool("firewall", "enabled") {
		want, _, problem := firewall.Desired(insp, s)
		return compareFile(insp, firewall.File, "the ruleset apply renders", want.Script(), problem)
	}

	file := insp.ReadFile(firewall.File)
	if file.Failed() {
		c.observed = *file.Problem
	} else if strings.HasPrefix(file.Text, firewall.Header) {
		c.observed = "keel's ruleset"
	}

	return c
}

// firewallLoaded compares the digest of the desired ruleset with that of the rules in the kernel. It computes the
// digest from the loaded rules and ignores the digest in the table's comment, which would stay the same if someone
// edited the rules with nft.
func firewallLoaded(_ context.Context, insp observe.Inspector, s *manifest.Selection) (c comparison) {
	if !insp.Live {
		return comparison{declared: drift.Skip{Reason: "the kernel's table can only be read on the live system"}}
	}

	var want firewall.Ruleset
	var problem *drift.Unknown

	if insp.Spec.Bool("firewall", "enabled") {
		want, _, problem = firewall.Desired(insp, s)
		c.declared = want.Digest()
	}

	loaded, err := firewall.Loaded()
	switch {
	case problem != nil:
		c.observed = *problem
	case err != nil:
		c.observed = *observe.ReadError("table inet keel", err)
	case loaded != nil:
		c.observed = loaded.Digest()

		c.texts = drift.Texts{
			Name:     "table inet keel",
			Observed: []byte(loaded.String()),
			Declared: []byte(want.String()),
		}
	}

	return c
}

func firewallPersistent(_ context.Context, insp observe.Inspector, _ *manifest.Selection) comparison {
	c := comparison{declared: true, observed: linksTo(insp, firewall.UnitLink, firewall.UnitFile)}
	unit := insp.ReadFile(firewall.UnitFile)
	if insp.ResolveLinks(firewall.UnitFile) != "/dev/null" && unit.Failed() {
		c.observed = *unit.Problem
	} else if unit.Text != firewall.Unit || insp.ReadFile(firewall.DropInFile).Text != firewall.DropIn {
		c.observed = false
	}

	override, problem := firewall.UnitOverride(insp)
	if problem != nil {
		c.observed = *problem
	} else if override != "" {
		c.observed = "a unit that " + insp.DisplayPath(override) + " overrides"
	}

	return c
}
