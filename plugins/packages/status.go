package packages

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/change/running"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/plugins/packages/dpkg"
)

// Status implements handler.Reporter. It reports the security updates that the latest upgrades could not install, and
// notes the services that still run old code.
func (Handler) Status(ctx context.Context, files *host.View, run command.Runner) (status handler.Status, _ error) {
	records, err := latestUpgrades(files)
	if len(records) == 0 {
		return status, err
	}

	var missed host.Transaction

	reasons := map[string]string{}

	for _, r := range slices.Backward(records) {
		for _, m := range r.Missed {
			if missed.Index(m.Name) < 0 {
				missed = append(missed, host.PackageChange{Name: m.Name, From: m.From, To: m.To})
				reasons[m.Name] = cmp.Or(r.LeftOut[m.Name], "its upgrade has failed, or was undone")
			}
		}
	}

	missed, err = dpkg.StillPending(files, missed)
	if missed != nil {
		status.Problems = append(status.Problems, missedProblem(missed, reasons))
	}

	if latest := records[len(records)-1]; latest.Unreachable != "" {
		status.Problems = append(status.Problems, handler.Problem{
			Title:    "Upgrade " + latest.Text + " could not reach a repository",
			Cause:    "The updates of " + latest.Unreachable + " are unknown. Repair or remove that source, and upgrade again.",
			Remedies: []handler.Remedy{{Purpose: "See the error", Argv: []string{"apt-get", "update"}}},
		})
	}

	if run != nil {
		if units, _ := (running.Host{Run: run, Files: files}).Outdated(ctx); units != nil { // it is only a note
			status.Notes = []string{"These services use replaced files until they restart: " + strings.Join(units, ", ")}
		}
	}

	return status, err
}

// latestUpgrades returns the latest upgrade of the whole host, and then the latest of each list of names since, oldest
// first.
func latestUpgrades(files *host.View) (latest []upgradeRecord, _ error) {
	records, err := loadUpgrades(files, upgradesDir, "")
	if err != nil {
		return nil, err
	}

	tries, err := loadUpgrades(files, triesDir, "")
	maps.Copy(records, tries) // a released Keel has stored none

	all := new(upgrade).scope()
	security := (&upgrade{Selection: dpkg.Selection{Security: true}}).scope()

	ofHost := slices.Concat(records[all], records[security])
	delete(records, all)
	delete(records, security)

	var whole upgradeRecord
	if len(ofHost) > 0 {
		whole = slices.MaxFunc(ofHost, byTime)
		latest = append(latest, whole)
	}

	for _, list := range records {
		if r := slices.MaxFunc(list, byTime); r.Time.After(whole.Time) {
			latest = append(latest, r)
		}
	}

	slices.SortFunc(latest, byTime)

	return latest, err
}

func missedProblem(missed host.Transaction, reasons map[string]string) handler.Problem {
	var causes []string

	install := []string{"apt-get", "install", "--only-upgrade"}
	hold := []string{"apt-mark", "hold"}

	for _, c := range missed {
		causes = append(causes, c.String()+" ("+reasons[c.Name]+")")
		install = append(install, c.Name+"="+c.To)
		hold = append(hold, c.Name)
	}

	return handler.Problem{
		Title: "Security updates are not installed",
		Cause: strings.Join(causes, ", "),
		Remedies: []handler.Remedy{
			{Purpose: "Remove the cause and upgrade again, or install them without checks", Argv: install},
			{Purpose: "Do without them", Argv: hold},
		},
	}
}

// Summary implements handler.Reporter. For an upgrade, it lists what was left out, and the installed versions.
func (Handler) Summary(files *host.View, params map[string]string) string {
	if _, upgrades := params["upgrade"]; !upgrades {
		return ""
	}

	var r upgradeRecord
	if recordFormat().Load(files, readUpgrade(&handler.Values{Params: params}).file(), &r) != nil {
		return ""
	}

	var parts []string // the longest comes last, because the caller may shorten the result

	if r.Unreachable != "" {
		parts = append(parts, "could not reach "+r.Unreachable)
	}

	if leftOut := r.describeLeftOut(); leftOut != "" {
		parts = append(parts, leftOut)
	}

	return strings.Join(append(parts, "upgraded "+cmp.Or(strings.Join(r.Installed, ", "), "nothing")), "; ")
}

// SecurityUpdates returns the sorted names of the packages with a pending security update, except for held ones. It asks
// the mirrors, and leaves the host's own index as it is.
func SecurityUpdates(ctx context.Context, files *host.View, run command.Runner) (names []string, err error) {
	if _, err := files.Stat("/usr/bin/apt-get"); err != nil {
		return nil, errors.New("they can be listed only with apt")
	}

	dpkg.Reader{Files: files, Query: run}.WithFreshIndex(ctx, func(fresh dpkg.Reader, refreshErr error) {
		var u dpkg.Updates

		u, err = fresh.Pending(ctx, dpkg.Selection{Security: true})

		for _, c := range slices.Concat(u.First.Transaction, u.Second.Transaction, u.Missed) {
			if c.From != "" {
				names = append(names, c.Name)
			}
		}

		// With an old index, a list proves that updates are missing, but an empty one proves nothing.
		if err == nil && refreshErr != nil && names == nil {
			err = errors.New("a repository does not answer" + firstAptError(refreshErr))
		}
	})

	return slices.Compact(slices.Sorted(slices.Values(names))), err
}
