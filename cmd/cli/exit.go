package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/report"
)

//go:generate go test . -run ^TestReference -update

// exitCodesTopic returns the command `keel help exit-codes`.
func exitCodesTopic() *cobra.Command {
	var b strings.Builder
	b.WriteString("Keel uses the following exit codes. All other codes are reserved.\n")

	for _, c := range output.ExitCodes() {
		if !c.Reserved {
			fmt.Fprintf(&b, "\n  %3d  %-13s %s", c.Code, c.Name, c.Meaning)
		}
	}

	return &cobra.Command{Use: "exit-codes", Short: "List the exit codes", Long: b.String()}
}

// usageError is an error in the command line. It is printed with the command's usage
// line, and the exit code is 1.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

// isSilent reports whether err needs no message, only its exit code.
func isSilent(err error) bool {
	var exit *report.ExitError
	return errors.As(err, &exit) && exit.Err == nil
}

// exitWith adds an exit code to an error. It returns nil if the error is nil.
func exitWith(code int, err error) error {
	if err == nil {
		return nil
	}
	return &report.ExitError{Code: code, Err: err}
}

// codeOf returns the exit code for an error.
func codeOf(err error) int {
	var usage *usageError
	var exit *report.ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &usage):
		return report.ExitUsage
	case errors.As(err, &exit):
		return exit.Code
	}

	return report.ExitFailed
}

// printJSONError prints err as a JSON document if the user has requested JSON, and the command has failed before it
// printed anything. A program that parses the output therefore always gets a document.
func (a *app) printJSONError(cmd *cobra.Command, code int, err error) error {
	if err == nil || isSilent(err) {
		return nil
	}

	if a.out.Used() || a.outputFormat(cmd) != output.FormatJSON {
		return nil
	}

	document := struct {
		Errors   []string `json:"errors"`
		ExitCode int      `json:"exit_code"`
	}{
		Errors:   report.Lines(err),
		ExitCode: code,
	}

	if code == output.ExitInterrupted {
		document.Errors = []string{"interrupted"}
	}

	return report.WriteJSON(a.out, document)
}

// outputFormat returns the requested output format. If the command has failed before its settings were loaded, it
// returns the value of the flag.
func (a *app) outputFormat(cmd *cobra.Command) string {
	flag := cmd.Flag(config.OutputFlag)
	if flag == nil {
		return output.FormatText
	}
	if flag.Changed || a.format == "" {
		return flag.Value.String()
	}

	return a.format
}

// silentExit returns an error that sets the exit code but prints no message, for a command that has already reported
// its errors. It returns nil for code 0.
func silentExit(code int) error {
	if code == 0 {
		return nil
	}
	return &report.ExitError{Code: code}
}
