package appliance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// specSettings holds the flags shared by the spec subcommands.
type specSettings struct {
	Spec string `flag:"spec" dash:"true" env:"KEEL_SPEC" usage:"instance spec, or - for standard input"`
	Root string `flag:"root" usage:"root directory of the host"`
}

func defaultSpecSettings() specSettings {
	return specSettings{Spec: apispec.DefaultPath, Root: "/"}
}

// Host implements plugin.HostSettings.
func (s *specSettings) Host() (root, execMode string) { return s.Root, "" }

// withSpec loads and validates the spec, and passes it to the callback with a read-only view of the host. If the
// secrets argument is true, the secret files are validated too. If the spec does not exist, withSpec says so on
// standard error, skips the callback and returns nil.
func (s *specSettings) withSpec(
	ctx context.Context,
	env plugin.Env,
	secrets bool,
	do func(*apispec.Spec, *host.View) error,
) error {
	spec, err := readSpec(ctx, env, s.Spec)
	if err != nil {
		return err
	}

	s.Spec = localfile.InputName(s.Spec) // from here on, the name is only displayed
	if spec == nil {
		_, err := fmt.Fprintf(env.Err, "%s: not found, nothing to do\n", document.Printable(s.Spec))
		return err
	}

	files, err := host.OpenView(env.Root)
	if err != nil {
		return report.Exitf(report.ExitUnreadable, "%w", err)
	}
	defer func() { _ = files.Close() }()

	if secrets {
		if err := checkSecrets(spec, files, env.UID); err != nil {
			return inFile(s.Spec, err)
		}
	}

	return do(spec, files)
}

// readSpec reads and validates a spec. It returns nil if the file does not exist.
func readSpec(ctx context.Context, env plugin.Env, file string) (*apispec.Spec, error) {
	value, err := readDocument(ctx, file, env.In)
	if err != nil {
		return nil, inFile(file, report.Exitf(report.ExitUnreadable, "%w", err))
	}
	if value == nil {
		return nil, nil
	}

	env.Note = func(source, text string) { warn(env, source, text) }
	spec, err := parse(env, plugin.Doc{Source: localfile.InputName(file), Value: value})
	if err != nil {
		return nil, inFile(file, err)
	}

	return spec, nil
}

// readDocument reads a file that must contain exactly one document. It returns nil if the file does not exist, but a
// dangling symlink is an error.
func readDocument(ctx context.Context, file string, stdin io.Reader) (*document.Value, error) {
	data, err := localfile.ReadInput(ctx, file, stdin)

	_, lstatErr := os.Lstat(file)
	if errors.Is(err, fs.ErrNotExist) && errors.Is(lstatErr, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	v, err := document.ReadOne(data)
	if err == nil && v == nil {
		err = errors.New("file is empty")
	}

	return v, err
}

func warn(env plugin.Env, subject, text string) {
	_, _ = fmt.Fprintf(env.Err, "Warning: %s\n", document.Printable(subject+": "+text))
}

func exitCode(err error) int {
	if exit, ok := errors.AsType[*report.ExitError](err); ok {
		return exit.Code
	}
	return report.ExitFailed
}

// inFile prefixes each line of err with a file name, and preserves the exit code of err.
func inFile(file string, err error) error {
	name := document.Printable(localfile.InputName(file))
	return report.Exitf(exitCode(err), "%w", report.Named(name, err))
}
