// Package updates holds what keel upgrade knows about the parameter upgrade of the package handler: where a document has
// it, and which packages its comparison lists.
package updates

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

// Default is the NodeConfig for a host that has none of its own.
const Default = `{apiVersion: keel.tlspu.io/v1alpha1, kind: NodeConfig, metadata: {name: nightly-updates},
  spec: {type: package, params: {upgrade: now, security: "true"}}}`

// An Edit replaces parameters of an upgrade.
type Edit struct {
	// Text must be new for each run, because a host makes only one upgrade for each text.
	Text string
	// All takes back the parameter security.
	All bool
	// Names, unless it is nil, limits the upgrade to these packages.
	Names []string
}

// Apply edits the one upgrade that the documents must have.
func (e Edit) Apply(documents []*apidoc.Value) error {
	var found []*apidoc.Value

	for _, d := range documents {
		resources := []*apidoc.Value{d.Get("spec")}
		if list := d.Get("spec").Get("resources"); list != nil {
			resources = list.Items
		}

		for _, r := range resources {
			if params := r.Get("params"); params.Get("upgrade") != nil {
				found = append(found, params)
			}
		}
	}

	if len(found) != 1 {
		return fmt.Errorf("exactly one resource must have the parameter upgrade, but %d have it", len(found))
	}

	set(found[0], "upgrade", e.Text)

	if e.All {
		set(found[0], "security", "false")
	}

	if e.Names != nil {
		remove(found[0], "name")
		set(found[0], "names", strings.Join(e.Names, " "))
	}

	return nil
}

func remove(mapping *apidoc.Value, key string) {
	mapping.Entries = slices.DeleteFunc(mapping.Entries, func(e apidoc.Entry) bool { return e.Key.Text == key })
}

func set(mapping *apidoc.Value, key, text string) {
	scalar := func(text string) *apidoc.Value {
		return &apidoc.Value{Kind: apidoc.Scalar, Tag: "!!str", Text: text, Line: mapping.Line}
	}

	remove(mapping, key)
	mapping.Entries = append(mapping.Entries, apidoc.Entry{Key: scalar(key), Value: scalar(text)})
}

// Pending returns the installed packages that an upgrade would change, given its comparison with the host. It groups
// them by their source package, because such packages usually need each other.
func Pending(ctx context.Context, run command.Runner, findings drift.Report) (groups [][]string, _ error) {
	var pending []string

	for _, f := range findings {
		isPackage := len(f.Path) >= 2 && f.Path[len(f.Path)-2] == "packages"

		if isPackage && f.Verdict == drift.Drift && f.Declared != nil && f.Observed != nil {
			pending = append(pending, f.Path[len(f.Path)-1])
		}
	}

	if pending == nil {
		return nil, nil
	}

	argv := append([]string{"dpkg-query", "-W", "-f", `${source:Package} ${Package}\n`, "--"}, pending...)
	out, err := run.Run(ctx, command.Cmd{Argv: argv, Query: true})

	bySource := map[string][]string{}

	for line := range strings.Lines(string(out)) {
		source, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		if !slices.Contains(bySource[source], name) { // it may be installed for several architectures
			bySource[source] = append(bySource[source], name)
		}
	}

	for _, source := range slices.Sorted(maps.Keys(bySource)) {
		groups = append(groups, bySource[source])
	}

	return groups, err
}
