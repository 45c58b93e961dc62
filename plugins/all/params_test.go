package all

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/test/support/nodetest"
)

// An ignored parameter such as "validate" or "ensure" can turn a safe change into a harmful one.
func TestUnknownParamsAreErrors(t *testing.T) {
	handlers := Set().Handlers
	for _, name := range handlers.Names() {
		doc := nodetest.Read("apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: a}\nspec: {type: " + name + ", params: {unsupported: x}}")
		err := nodeconfig.New("a", doc, handlers).Err
		if rejected := strings.Contains(fmt.Sprint(err), "unsupported: unknown parameter"); rejected == (name == "file" || name == "package") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
