// Package precompile compiles the schema of Compose files while keel compose starts. Import it for that side effect.
//
// That takes about as long as the initialization of the Kubernetes libraries, and a sixth of an unchanged up. This
// package has few imports, so it is initialized before them.
package precompile

import (
	"os"

	"github.com/compose-spec/compose-go/v2/schema"
)

func init() { //nolint:gochecknoinits // main is too late
	if len(os.Args) >= 2 && os.Args[1] == "compose" {
		go schema.Validate(map[string]any{}) //nolint:errcheck // the library keeps the schema, or its error
	}
}
