package packages

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/statefile"
)

// A baseline lists the packages that were installed before Keel installed a package with apt. Keel needs it to revert
// the installation of a metapackage. For example, removing redis alone would leave redis-server running, and without
// its password, because the configuration is reverted together with the package.
type baseline struct {
	Installed []string `json:"installed"`
}

func baselineFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: maxConfig} }

func baselineFile(name string) string { return path.Join("/var/lib/keel/packages", name+".json") }

// saveBaselines records which packages are installed now, so that Keel can later tell which dependencies an
// installation has added. It stores that list once for each package that is about to be added.
func (j *job) saveBaselines(ctx context.Context) (err error) {
	if _, isApt := j.Tool.(apt); !isApt || j.want.absent {
		return nil
	}

	before := baseline{Installed: installedNames(j.found[0].All)}

	for _, f := range j.found {
		if !f.Present && err == nil {
			err = baselineFormat().Save(ctx, j.call.Tree.Own(), baselineFile(f.pin.name), before, host.Attr{Parents: 0o755})
		}
	}

	return err
}

// installedNames returns the names of the installed packages, given the State.All that apt.Installed has returned.
func installedNames(all string) (names []string) {
	for line := range strings.Lines(all) {
		// The fields are name, architecture, status and version.
		if fields := strings.Fields(line); len(fields) > 3 && !strings.ContainsAny(fields[2][1:], "nc") {
			names = append(names, fields[0])
		}
	}

	return names
}

// loadBaselines returns the baselines of the named packages. A package that Keel did not install with apt has none.
func loadBaselines(req handler.Request, names []string) (baselines []baseline, _ error) {
	for _, name := range names {
		var b baseline

		if err := baselineFormat().Load(req.Files, baselineFile(name), &b); err == nil {
			baselines = append(baselines, b)
		} else if !statefile.IsMissing(err) {
			return nil, err
		}
	}

	return baselines, nil
}

func isNewSince(baselines []baseline, name string) bool {
	return slices.ContainsFunc(baselines, func(b baseline) bool { return !slices.Contains(b.Installed, name) })
}

func removeBaselines(c handler.Call, names []string) (err error) {
	for _, name := range names {
		err = errors.Join(err, baselineFormat().Remove(c.Tree.Own(), baselineFile(name)))
	}

	return err
}

var (
	aptRemoval  = regexp.MustCompile(`(?m)^Remv ([^\s:]+) `)
	serviceFile = regexp.MustCompile(`(?m)/systemd/system/[^/\n]+\.service$|^/etc/init\.d/.+`)
)

// serviceDependencies returns the dependencies that must be removed together with the named packages. These are the
// dependencies that were installed with the packages, and that nothing else needs.
//
// The result is empty unless one of them has a service, because leftover libraries and tools do no harm. It is also
// empty if administrators need one of them to log in, as with sshd.
func serviceDependencies(ctx context.Context, req handler.Request, names []string) ([]string, error) {
	baselines, err := loadBaselines(req, names)
	if err != nil {
		return nil, err
	}

	// If dpkg refuses the removal, apt would list the packages that need the named ones too.
	if baselines == nil || (apt{}).checkRemoval(ctx, req, names) != nil {
		return nil, nil //nolint:nilerr // the removal itself reports the refusal
	}

	unneededNow, nowErr := autoremovable(ctx, req, nil)
	unneededThen, thenErr := autoremovable(ctx, req, names)

	dependencies := slices.DeleteFunc(unneededThen, func(name string) bool {
		return !isNewSince(baselines, name) || slices.Contains(names, name) || slices.Contains(unneededNow, name)
	})

	givesAccess := func(name string) bool { return access.ProgramOf(req.Files, name) != "" }
	if err := errors.Join(nowErr, thenErr); err != nil || len(dependencies) == 0 || slices.ContainsFunc(dependencies, givesAccess) {
		return nil, err
	}

	if services, err := servicesOf(ctx, req, dependencies); len(services) == 0 {
		return nil, err
	}

	return dependencies, nil
}

// checkMetapackages returns a *handler.KeptError if removing the named packages would leave the service of a
// metapackage behind, as when another package needs redis-server. Keeping redis then also keeps its configuration.
func checkMetapackages(ctx context.Context, req handler.Request, names []string) error {
	arrived, err := newPackages(ctx, req, names)
	if err != nil {
		return err
	}

	for _, name := range names {
		if !slices.Contains(arrived, name) {
			continue
		}

		servers, err := serversBehind(ctx, req, name, arrived)
		if err != nil {
			return err
		}

		for _, server := range servers {
			leaving, err := serviceDependencies(ctx, req, names)
			if err != nil {
				return err
			}

			if !slices.Contains(slices.Concat(names, leaving), server) {
				return &handler.KeptError{Reason: "its service belongs to the package " + server + ", which is still needed"}
			}
		}
	}

	return nil
}

// serversBehind returns those candidates that have a service, and on which the named package depends directly. It
// returns none if the package has a service of its own, and so is no metapackage.
func serversBehind(ctx context.Context, req handler.Request, name string, candidates []string) (servers []string, _ error) {
	if own, err := servicesOf(ctx, req, []string{name}); err != nil || len(own) > 0 {
		return nil, err
	}

	depends, err := query(ctx, req, "dpkg-query", "--show", "--showformat=${Depends}", "--", name)
	if err != nil {
		return nil, err
	}

	// The field looks like "redis-server (>= 5:8.0), a:any | b".
	words := strings.FieldsFunc(depends, func(r rune) bool { return strings.ContainsRune(" ,:", r) })

	for _, candidate := range candidates {
		if !slices.Contains(words, candidate) {
			continue
		}

		if services, err := servicesOf(ctx, req, []string{candidate}); err != nil {
			return nil, err
		} else if len(services) > 0 {
			servers = append(servers, candidate)
		}
	}

	return servers, nil
}

// autoremovable returns the packages that apt-get autoremove would remove together with the named packages.
func autoremovable(ctx context.Context, req handler.Request, names []string) (removed []string, _ error) {
	argv := []string{"apt-get", "-q", "--simulate", "-o", "Dir::Log::Planner=", "autoremove", "--"}

	out, err := query(ctx, req, append(argv, names...)...)
	for _, match := range aptRemoval.FindAllStringSubmatch(out, -1) {
		removed = append(removed, match[1])
	}

	return removed, err
}

// NewServices implements handler.ServiceLister. It returns services only for apt, because other package managers do not
// start what they install. It omits sshd, which administrators may need to log in.
func (Handler) NewServices(ctx context.Context, req handler.Request, states []handler.ObjectState) ([]string, error) {
	names, err := newPackages(ctx, req, added(states))
	if len(names) == 0 {
		return nil, err
	}

	return servicesOf(ctx, req, names)
}

// newPackages returns the packages that were installed together with the named ones, or later. It omits those that
// administrators need to log in.
func newPackages(ctx context.Context, req handler.Request, names []string) ([]string, error) {
	baselines, err := loadBaselines(req, names)
	if err != nil || len(baselines) == 0 {
		return nil, err
	}

	now, err := apt{}.Installed(ctx, req, "dpkg")
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(installedNames(now.All), func(name string) bool {
		return access.ProgramOf(req.Files, name) != "" || !isNewSince(baselines, name)
	}), nil
}

// servicesOf returns the full names of the systemd units in the named packages, which must be installed.
func servicesOf(ctx context.Context, req handler.Request, names []string) (units []string, _ error) {
	files, err := query(ctx, req, append([]string{"dpkg-query", "-L", "--"}, names...)...)
	if err != nil {
		return nil, err
	}

	for _, file := range serviceFile.FindAllString(files, -1) {
		units = append(units, strings.TrimSuffix(path.Base(file), ".service")+".service")
	}

	return units, nil
}
