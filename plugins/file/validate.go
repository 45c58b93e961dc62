package file

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
)

// pathPlaceholder stands for a path in the validate command. It is replaced with the path of a copy of the new content.
const pathPlaceholder = "%s"

// validateParam describes the parameter validate, which the handlers file, line, block and keys share.
func validateParam() handler.Param {
	return handler.Param{
		Name:   "validate",
		Policy: true,
		Kind:   "string",
		Help:   `A command that must accept new content before it replaces the file, as in "sshd -t -f %s". %s is the path of a copy. It runs on the host, without a shell.`,
	}
}

func (p *params) validate(want *desired) {
	v, ok := p.Get("validate")
	if !ok {
		return
	}

	words := strings.Fields(v)
	switch {
	case strings.ContainsAny(v, "\"'`\\|&;<>$\x00"):
		p.Fail("validate",
			"%s uses shell syntax, which is not supported: write a program and its arguments, separated by spaces",
			p.Show(v))
	case len(words) == 0 || strings.Contains(words[0], pathPlaceholder) || !strings.Contains(v, pathPlaceholder):
		p.Fail("validate",
			`%s lacks a program or the file placeholder: name a program, and %%s for the file, as in "sshd -t -f %%s"`,
			p.Show(v))
	}

	want.validate = words
}

// Check implements handler.Checker. It runs the given validation command on the file at path.
func (Handler) Check(ctx context.Context, c handler.Call, validator, path string) error {
	return desired{validate: strings.Fields(validator)}.check(ctx, c, path)
}

// Check implements handler.Checker in the same way as Handler.Check.
func (partHandler) Check(ctx context.Context, c handler.Call, validator, path string) error {
	return Handler{}.Check(ctx, c, validator, path)
}

// Check implements handler.Checker in the same way as Handler.Check.
func (Keys) Check(ctx context.Context, c handler.Call, validator, path string) error {
	return Handler{}.Check(ctx, c, validator, path)
}

// check runs the validate command on the copy of the new content at path. The error includes the command's output,
// unless the call must hide output.
func (d desired) check(ctx context.Context, c handler.Call, path string) error {
	argv := make([]string, len(d.validate))
	for i, word := range d.validate {
		argv[i] = strings.ReplaceAll(word, pathPlaceholder, path)
	}

	out, err := access.WithPrivsepDir(c.Run).Run(ctx, command.Cmd{Argv: argv, Verbose: true})
	exit, exited := errors.AsType[*command.ExitError](err)

	switch {
	case err == nil || ctx.Err() != nil:
		return errors.Join(ctx.Err())
	case c.HidesOutput() && exited:
		return fmt.Errorf(
			"validate: the command failed with exit status %d, and its output is withheld: run it by hand",
			exit.Code)
	case c.HidesOutput() && errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("validate: the command did not complete, because its program was not found (%w): run it by hand", fs.ErrNotExist)
	case c.HidesOutput():
		return errors.New("validate: the command did not complete, and its error is withheld: run it by hand")
	case exited:
		// Remove the copy's temporary directory from the output, because its name differs on every attempt.
		output := cmp.Or(strings.TrimSpace(exit.Stderr), string(out))
		output = strings.ReplaceAll(output, filepath.Dir(path)+"/", "")

		summary := fmt.Sprintf("validate: %s failed with exit status %d", filepath.Base(argv[0]), exit.Code)
		return command.Diagnosed(err, output, summary)
	}

	return fmt.Errorf("validate: %w", err)
}
