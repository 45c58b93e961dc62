package packages

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/plugins/packages/dpkg"
)

// A forecast is what an upgrade would do now.
type forecast struct {
	dpkg.Updates

	unusedKernels host.Transaction
	// doubt says why the forecast may be incomplete, or is empty.
	doubt string
}

// A forecastKey identifies a resource on a host.
type forecastKey struct {
	files  *host.View
	params string
}

// forecast returns what the upgrade would do. For a preview, it asks the mirrors unless the index is fresh. A preview
// changes nothing and observes several times, so that answer is kept.
func (c client) forecast(ctx context.Context, req handler.Request) (f forecast) {
	isStale, _ := c.stale(req.Files)

	if !isStale || !req.IsPreview {
		f = c.forecastWith(ctx, req, readerOf(req))
		if isStale && f.doubt == "" {
			f.doubt = "Keel refreshes the package index first, and may then find more updates"
		}

		return f
	}

	key := forecastKey{files: req.Files, params: fmt.Sprint(req.Params)}
	if known, ok := c.forecasts.Load(key); ok {
		return known.(forecast)
	}

	readerOf(req).WithFreshIndex(ctx, func(fresh dpkg.Reader, refreshErr error) {
		f = c.forecastWith(ctx, req, fresh)
		if refreshErr != nil && f.doubt == "" {
			f.doubt = "there may be more updates, because a repository does not answer" + firstAptError(refreshErr)
		}
	})

	c.forecasts.Store(key, f)

	return f
}

// firstAptError returns a colon and the first error that apt has printed, or "".
func firstAptError(err error) string {
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		for line := range strings.Lines(exit.Stderr) {
			if text, isError := strings.CutPrefix(line, "E: "); isError {
				return ": " + credentials.ReplaceAllString(strings.TrimSpace(text), "://")
			}
		}
	}

	return ""
}

func (c client) forecastWith(ctx context.Context, req handler.Request, r dpkg.Reader) (f forecast) {
	selection, err := c.selectionOf(req)
	selection.AllFixes = req.IsPreview

	if err == nil {
		f.unusedKernels, _ = r.UnusedKernels(ctx, selection) // Ensure goes on without them too
		f.Updates, err = r.Pending(ctx, selection)
	}

	// Ensure first repairs dpkg and refreshes the index, which may cure the error.
	if err != nil {
		return forecast{doubt: "cannot list the pending updates: " + err.Error()}
	}

	return f
}

// observeUpgrade returns the field "upgrade". Until the host has made the upgrade, it also returns a field for each
// package that the upgrade would change or leave out.
func (c client) observeUpgrade(ctx context.Context, req handler.Request) (declared, observed drift.State, _ error) {
	u := c.want.upgrade
	field := drift.Path{"upgrade"}

	isDone, latest, err := u.recorded(req.Files)

	switch {
	case err != nil:
		return nil, nil, err
	case isDone && latest != u.text:
		hint := fmt.Sprintf("the packages of upgrade %q remain: to go back, run keel undo, or in a cluster keel rollout undo", latest)

		return drift.State{{Path: field, Value: drift.Skip{Reason: "it was installed earlier"}}}, drift.State{{Path: field, Hint: hint}}, nil
	case isDone:
		return drift.State{{Path: field, Value: u.text}}, drift.State{{Path: field, Value: u.text}}, nil
	}

	if _, err := c.observe(ctx, req); err != nil { // waits while a transaction is running
		return nil, nil, err
	}

	f := c.forecast(ctx, req)

	found := drift.Field{Path: field, Hint: f.doubt}
	if latest != "" && latest != u.text { // the latter after an exclusion was removed
		found.Value = latest
	}

	declared, observed = f.states()

	return append(drift.State{{Path: field, Value: u.text}}, declared...), append(drift.State{found}, observed...), nil
}

func (f forecast) states() (declared, observed drift.State) {
	add := func(t host.Transaction, hint string) {
		for _, change := range t {
			hint := hint
			if f.Fixes.Index(change.Name) >= 0 {
				hint = strings.TrimSuffix("a security update, "+hint, ", ")
			}

			path := drift.Path{"packages", change.Name}
			declared = append(declared, drift.Field{Path: path, Value: versionOrNil(change.To)})
			observed = append(observed, drift.Field{Path: path, Value: versionOrNil(change.From), Hint: hint})
		}
	}

	isFirst := func(c host.PackageChange) bool { return f.First.Transaction.Index(c.Name) >= 0 }
	second := slices.DeleteFunc(slices.Clone(f.Second.Transaction), isFirst)

	secondHint := ""
	if dpkg.CheckSeries(second) != "" {
		secondHint = "with a new series, which is installed last and is not rolled back"
	}

	add(f.unusedKernels, "an unused kernel, whose removal cannot be undone")
	add(f.First.Transaction, "")
	add(second, secondHint)

	for _, name := range slices.Sorted(maps.Keys(f.LeftOut)) {
		if f.unusedKernels.Index(name) < 0 {
			declared = append(declared, drift.Field{Path: drift.Path{"packages", name}, Value: drift.Skip{Reason: "left out: " + f.LeftOut[name]}})
		}
	}

	return declared, observed
}

func versionOrNil(version string) any {
	if version == "" {
		return nil
	}

	return version
}
