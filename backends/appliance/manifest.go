package appliance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/firewall"
	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type manifestSettings struct {
	Root     string `flag:"root" usage:"root directory of the host"`
	Kind     string `flag:"kind" usage:"kind of manifest, if the name is ambiguous" enum:"overlay|appliance"`
	Resolved bool   `flag:"resolved" for:"manifest-show" usage:"list the overlays, processes, ports and checks of the appliance and its bases"`
	Derived  bool   `flag:"derived" for:"manifest-show" usage:"print the Monit file and the firewall ruleset that Keel derives from the manifests"`
	Spec     string `flag:"spec" dash:"true" for:"manifest-show" env:"KEEL_SPEC" usage:"instance spec, or - for standard input; selects the overlays for --derived"`
	Mode     string `flag:"mode" for:"manifest-show" usage:"with --derived, use the default overlays of this installation mode instead of a spec" enum:"simple|cloud_simple|cloud_advanced"`
}

// Host implements plugin.HostSettings.
func (s *manifestSettings) Host() (root, execMode string) { return s.Root, "" }

// A manifestAction implements a subcommand of keel manifest.
type manifestAction func(*manifestSettings, context.Context, plugin.Env, manifest.Catalog) error

// withCatalog returns the Run function for a subcommand of keel manifest. That function passes the host's manifests to
// the given action.
func withCatalog(action manifestAction) func(context.Context, plugin.Env, any) error {
	return func(ctx context.Context, env plugin.Env, settings any) error {
		if len(env.Args) > 1 {
			return report.Exitf(report.ExitUsage, "specify at most one manifest")
		}

		h, release, err := observe.NewInspector(env).Open()
		if err != nil {
			return err
		}
		defer release()

		return action(settings.(*manifestSettings), ctx, env, manifest.Catalog{Host: h})
	}
}

// manifestCommands returns the manifest subcommands.
func manifestCommands() []plugin.Command {
	settings := func() any { return &manifestSettings{Root: "/", Spec: apispec.DefaultPath} }

	return []plugin.Command{{
		Name:    "manifest validate",
		Args:    "[NAME|FILE]",
		Summary: "validate appliance and overlay manifests",
		Long: `Validate a manifest, together with the manifests that it depends on and the
units and hooks that it refers to. Without an argument, Keel validates all
installed manifests.`,
		Example: `  # On an appliance, validate the manifests installed in /usr/share/keel
  keel manifest validate

  # Validate the manifest cache.yaml, whose dependencies must be installed
  keel manifest validate ./cache.yaml`,
		Settings: settings,
		Run:      withCatalog((*manifestSettings).validate),
	}, {
		Name:    "manifest show",
		Args:    "[NAME|FILE]",
		Summary: "print a manifest or the files derived from it",
		Long: `Print a manifest. A manifest describes what an appliance or an overlay runs.
Without an argument, Keel shows the manifest of the installed appliance.

Use --resolved to list everything that an appliance runs, including its bases
and overlays. Use --derived to print the Monit file and the firewall ruleset
that Keel derives from the manifests.`,
		Example: `  # With the manifest named web installed, list what that appliance runs
  keel manifest show web --resolved

  # With the manifest named web installed, print the Monit file and the firewall
  # ruleset for the mode cloud_advanced
  keel manifest show web --derived --mode cloud_advanced`,
		Settings: settings,
		Run:      withCatalog((*manifestSettings).show),
	}}
}

// load returns the manifests that a command-line argument selects. The argument is a file if it contains a slash or
// ends in .yaml, and otherwise the name of an installed manifest. An empty argument selects all installed manifests.
// The results are the valid manifests, and an error for each invalid one.
func (s *manifestSettings) load(
	ctx context.Context,
	c manifest.Catalog,
	arg string,
) (found []*manifest.Manifest, errs []error) {
	add := func(m *manifest.Manifest, err error) {
		if err != nil {
			errs = append(errs, err)
		} else {
			found = append(found, m)
		}
	}

	if strings.Contains(arg, "/") || strings.HasSuffix(arg, ".yaml") {
		data, err := localfile.ReadFile(ctx, arg)
		if err != nil {
			return nil, []error{report.Exitf(report.ExitUnreadable, "%s: %w", arg, err)}
		}

		add(c.Parse(s.Kind, arg, string(data)))
		return found, errs
	}

	for _, kind := range []string{manifest.Overlay, manifest.Appliance} {
		names, err := c.Names(kind)
		if err != nil {
			return nil, []error{err}
		}

		for _, name := range names {
			wantsKind := s.Kind == "" || s.Kind == kind
			wantsName := arg == "" || arg == name
			if wantsKind && wantsName {
				add(c.Load(kind, name))
			}
		}
	}

	matches := len(found) + len(errs)
	switch {
	case arg != "" && matches == 0:
		return nil, []error{report.Exitf(report.ExitUnreadable, "no manifest named %s is installed", arg)}
	case arg != "" && matches > 1:
		return nil, []error{report.Exitf(report.ExitUsage, "%s is both an overlay and an appliance: specify --kind", arg)}
	}

	return found, errs
}

func (s *manifestSettings) validate(ctx context.Context, env plugin.Env, c manifest.Catalog) error {
	found, errs := s.load(ctx, c, cmp.Or(env.Args...))
	if len(found)+len(errs) == 0 {
		_, _ = fmt.Fprintln(env.Err, "no manifests are installed, nothing to do")
	}

	for _, m := range found {
		chain, err := c.Resolve(m)
		if err != nil {
			errs = append(errs, err)
			continue
		}

		_, _ = fmt.Fprintf(env.Out, "%s: ok\n", document.Printable(m.Source))
		if m.Kind == manifest.Appliance {
			_, _ = fmt.Fprintf(env.Out, "%s: resolved along %s\n", m.Name, chain)
		}
	}

	// The first error determines the exit code. Sort so that 2 (unreadable) takes precedence over 3 (invalid).
	slices.SortStableFunc(errs, func(a, b error) int { return exitCode(a) - exitCode(b) })
	return errors.Join(errs...)
}

func (s *manifestSettings) show(ctx context.Context, env plugin.Env, c manifest.Catalog) (err error) {
	name := cmp.Or(env.Args...)
	if name == "" {
		name, err = c.Top()
		if name == "" {
			return cmp.Or(err, report.Exitf(report.ExitUnreadable, "no appliance manifest is installed"))
		}

		s.Kind = manifest.Appliance
	}

	found, errs := s.load(ctx, c, name)
	switch {
	case errs != nil:
		return errors.Join(errs...)
	case s.Resolved && s.Derived, s.Mode != "" && !s.Derived:
		return report.Exitf(report.ExitUsage, "use either --resolved, or --derived with an optional --mode")
	case !s.Resolved && !s.Derived:
		_, err := io.WriteString(env.Out, found[0].Text)
		return err
	case found[0].Kind != manifest.Appliance:
		return report.Exitf(report.ExitUsage, "--resolved and --derived require an appliance, but %s is an overlay", name)
	}

	chain, err := c.Resolve(found[0])
	if err != nil {
		return err
	}
	if s.Resolved {
		return printChain(env.Out, chain)
	}

	return s.printDerived(ctx, env, c.Host, chain)
}

func (s *manifestSettings) printDerived(
	ctx context.Context,
	env plugin.Env,
	insp observe.Inspector,
	chain *manifest.Chain,
) (err error) {
	selection := chain.SelectDefaults(cmp.Or(s.Mode, "simple"))
	if s.Mode == "" {
		insp.Spec, err = readSpec(ctx, env, s.Spec)
		if err != nil {
			return err
		}

		if insp.Spec == nil {
			warn(env, s.Spec, "not found; using the default overlays of the installation mode simple")
		} else {
			selection, err = chain.Select(insp)
			if err != nil {
				return inFile(s.Spec, err)
			}
		}
	}

	settings, monitProblem := monit.ReadSettings(insp)
	ruleset, closed, bridgeProblem := firewall.Desired(insp, selection)
	if problem := cmp.Or(monitProblem, bridgeProblem); problem != nil {
		return report.Exitf(report.ExitUnreadable, "%s", problem.Reason)
	}

	checks, omitted := settings.RenderManifest(insp.Spec, selection, monit.ReadServices(ctx, insp))
	for _, text := range slices.Concat(selection.Warnings, omitted, closed) {
		warn(env, chain.Top().Name, text)
	}

	_, err = fmt.Fprintf(env.Out, "==> %s <==\n%s\n==> %s <==\n%s",
		monit.ManifestFile, checks, firewall.File, ruleset.Script())
	return err
}

// printChain prints a table of the overlays, processes, ports, checks, secrets, options and first-boot hooks of an
// appliance and its bases. Each row names the manifest that declares the item.
func printChain(w io.Writer, chain *manifest.Chain) error {
	rows := [][]string{{"TYPE", "NAME", "FROM", "DETAILS"}}
	appliance := ""
	for _, m := range chain.Members {
		from := appliance + " (" + m.Name + ")"
		add := func(kind, name, details string) { rows = append(rows, []string{kind, name, from, details}) }

		if m.Kind == manifest.Overlay {
			defaults := chain.Defaults[m.Name]
			details := fmt.Sprintf("simple: %s, cloud_simple: %s, cloud_advanced: %s",
				defaults.Simple, defaults.CloudSimple, defaults.CloudAdvanced)
			add("overlay", m.Name, details)
		} else {
			appliance = m.Name
			from = m.Name
		}

		for _, p := range m.Processes {
			add("process", p.Name, p.Unit)
			for _, l := range p.Listen {
				add("port", fmt.Sprintf("%d/%s", l.Port, l.Protocol), strings.TrimSpace(l.Expose+" "+l.Address))
			}
		}

		for _, c := range m.Checks {
			add("check", c.Name, c.Type+", "+c.OnFailure+" on failure")
		}

		for _, s := range m.Secrets {
			add("secret", s.Name, "generate: "+s.Generate)
		}

		for _, o := range m.Options {
			add("option", o.Name, o.Type)
		}

		for _, hook := range m.Hooks.FirstBoot {
			add("hook", hook, "first boot")
		}
	}

	_, _ = fmt.Fprintf(w, "%s (%s), resolved along %s\n\n",
		document.Printable(chain.Top().Title), chain.Top().Name, chain)
	return report.WriteTable(w, rows)
}
