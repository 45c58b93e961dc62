// Command typecheck reports whether packages, their tests and their dependencies would compile
// for another platform. It type-checks the source and generates no code, so it takes seconds
// where go vet would first compile the Kubernetes libraries for minutes.
//
// Usage: typecheck GOOS GOARCH PATTERN...
package main

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/tools/go/packages"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintf(os.Stderr, "typecheck: %v\n", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 3 {
		return errors.New("usage: typecheck GOOS GOARCH PATTERN")
	}

	env := append(os.Environ(), "GOOS="+args[0], "GOARCH="+args[1])
	patterns := args[2:]

	// Asking for the syntax of dependencies makes the loader read their source, not compile them.
	mode := packages.NeedName | packages.NeedImports | packages.NeedDeps | packages.NeedTypes | packages.NeedTypesSizes | packages.NeedSyntax
	roots, err := packages.Load(&packages.Config{Mode: mode, Env: env, Tests: true}, patterns...)
	if err != nil {
		return err
	}
	if len(roots) == 0 {
		return fmt.Errorf("no package matches %q", patterns)
	}

	var errs []error
	for p := range packages.Postorder(roots) {
		for _, err := range p.Errors {
			errs = append(errs, err)
		}
	}

	return errors.Join(errs...)
}
