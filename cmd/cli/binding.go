package cli

import (
	"slices"

	"github.com/tlspu/keel/cmd/cli/internal/config"
)

// checkBindings returns an error if the user has given a flag that must not be ignored, such as
// --node or --confirm-within, and one of docs does not support it. Without this check, keel apply
// --node web-2 would apply a NodeConfig to the local machine, and report a success.
func (a *app) checkBindings(docs []document) error {
	for _, b := range a.catalog().batches(docs) {
		isIgnored := func(binding config.Binding) bool { return !slices.Contains(b.kind.BindingFlags, binding.Flag) }

		if i := slices.IndexFunc(a.bindings, isIgnored); i >= 0 {
			return usagef("%s does not apply to the %s in %s, so nothing was done: remove that setting, "+
				"or pass the document in a separate command",
				a.bindings[i].Source, docs[b.indexes[0]].kind, b.docs[0].Source)
		}
	}

	return nil
}
