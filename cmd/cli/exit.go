package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/core/report"
)

// Exit codes of this package. Backends return theirs with *report.Exit.
const (
	exitOK          = 0
	exitUsage       = report.ExitUsage
	exitUnreadable  = report.ExitUnreadable
	exitInvalid     = report.ExitInvalid
	exitIncomplete  = report.ExitIncomplete
	exitDrift       = report.ExitDrift
	exitNeedsRoot   = report.ExitNeedsRoot
	exitFailed      = report.ExitFailed
	exitInterrupted = 130
	exitPipe        = 141
)

// exitCode is a row in the only table of exit codes. A reserved code is not in use yet,
// but its meaning is fixed.
type exitCode struct {
	code     int
	name     string
	meaning  string
	reserved bool
}

//go:generate go test . -run ^TestReference -update

// exitCodes returns the table, sorted. docs/reference/cli/exit-codes.md is generated from it.
func exitCodes() []exitCode {
	return []exitCode{
		{exitOK, "ok", "Done, or nothing to do. For diff: no drift.", false},
		{exitUsage, "usage", "The command line is invalid: unknown command, flag or value.", false},
		{exitUnreadable, "unreadable", "A document, a settings file, a restart record or the root is unreadable: missing, no permission, not YAML, empty, or with a repeated key.", false},
		{exitInvalid, "invalid", "A document or a setting is invalid. Every error is printed.", false},
		{4, "secret", "A referenced secret is missing, or others can read it.", true},
		{report.ExitOutput, "output", "A result file could not be written.", false},
		{6, "layer-invalid", "A layer's manifest is invalid.", true},
		{7, "layer-mismatch", "A layer's tarball, chain or hash does not match.", true},
		{8, "signature-unverified", "A hash file exists, but its signature was not verified.", true},
		{9, "not-implemented", "The command is documented but not implemented.", true},
		{10, "layer-unavailable", "A layer could not be fetched and is not in the cache.", true},
		{11, "assemble-needs-root", "Assembling a root needs uid 0.", true},
		{12, "assemble-failed", "Assembling a root failed.", true},
		{exitIncomplete, "incomplete", "No drift was found, but a declared value is unknown. For inspect and jail-agent preflight: a required value is.", false},
		{exitDrift, "drift", "The machine differs from what is declared. For jail-agent preflight: something that jails need is missing.", false},
		{exitNeedsRoot, "needs-root", "Changing this machine (root /) requires uid 0. Nothing was changed.", false},
		{exitFailed, "failed", "At least one action failed or was refused. Everything else was done.", false},
		{17, "channel-invalid", "A layer channel's pointer is invalid.", true},
		{18, "channel-unverified", "A layer channel's pointer is not signed by a known key.", true},
		{19, "channel-expired", "A layer channel's pointer has expired.", true},
		{20, "channel-rollback", "A layer channel's pointer is older than the one already seen.", true},
		{21, "network-not-confirmed", "Confirming a network change was refused.", true},
		{22, "notify-failed", "No channel accepted the message.", true},
		{23, "mesh-token-invalid", "A mesh's join token is invalid.", true},
		{24, "mesh-refused", "The mesh refused the node.", true},
		{report.ExitNotFound, "not-found", "A remote command: no object has that name.", false},
		{report.ExitConflict, "conflict", "A remote command: it conflicts with an existing object.", false},
		{report.ExitUnreachable, "unreachable", "A remote command: the agent or server did not answer.", false},
		{exitInterrupted, "interrupted", "A signal ended the command, after the current step if it was writing.", false},
		{exitPipe, "broken-pipe", "The reader of standard output closed the pipe. No message is printed.", false},
	}
}

func exitName(code int) string {
	i := slices.IndexFunc(exitCodes(), func(c exitCode) bool { return c.code == code })
	return exitCodes()[i].name
}

// exitCodesTopic returns the command `keel help exit-codes`.
func exitCodesTopic() *cobra.Command {
	var b strings.Builder
	b.WriteString("Exit codes of keel; codes that are not listed are reserved:\n")
	for _, c := range exitCodes() {
		if !c.reserved {
			fmt.Fprintf(&b, "\n  %3d  %-13s %s", c.code, c.name, c.meaning)
		}
	}
	return &cobra.Command{Use: "exit-codes", Short: "What the exit codes mean", Long: b.String()}
}

// usageError is an error in the command line. It is printed with the command's usage
// line, and the exit code is 1.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

// quiet reports whether err needs no message, only its exit code.
func quiet(err error) bool {
	var exit *report.ExitError
	return errors.As(err, &exit) && exit.Err == nil
}

// exitWith adds an exit code to err; nil stays nil.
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
		return exitOK
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &exit):
		return exit.Code
	}
	return exitFailed
}

// worst returns the first code in order that is among codes, or 0. It selects the exit
// code after several errors.
func worst(order []int, codes map[int]bool) int {
	for _, code := range order {
		if codes[code] {
			return code
		}
	}
	return exitOK
}

// failure prints a JSON document for a command that fails before its own output:
// programs that read JSON always get a document.
func (a *app) failure(cmd *cobra.Command, code int, err error) error {
	if err == nil || quiet(err) || a.out.begun() || a.formOf(cmd) != formJSON {
		return nil
	}
	document := struct {
		Errors   []string `json:"errors"`
		ExitCode int      `json:"exit_code"`
	}{report.Lines(err), code}
	if code == exitInterrupted {
		document.Errors = []string{"interrupted"}
	}
	return report.WriteJSON(a.out, document)
}

// formOf returns the requested output format, as far as it is known.
func (a *app) formOf(cmd *cobra.Command) string {
	flag := cmd.Flag(outputFlagName)
	if flag == nil {
		return formText
	}
	if flag.Changed || a.form == "" {
		return flag.Value.String()
	}
	return a.form
}

// ended returns an exit code without a message, after the error was printed.
func ended(code int) error {
	if code == exitOK {
		return nil
	}
	return &report.ExitError{Code: code}
}
