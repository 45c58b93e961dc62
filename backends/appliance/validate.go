package appliance

import (
	"context"
	"crypto/ecdh"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// specSettings holds the flags shared by the spec subcommands.
type specSettings struct {
	Spec string `flag:"spec" env:"KEEL_SPEC" usage:"path to the instance spec"`
	Root string `flag:"root" usage:"root directory of the host"`
}

func defaultSpecSettings() specSettings {
	return specSettings{Spec: "/etc/keel/instance.yaml", Root: "/"}
}

// Host implements plugin.HostSettings.
func (s *specSettings) Host() (root, execMode string) { return s.Root, "" }

type validateSettings struct {
	specSettings
	NoSecretFiles bool `flag:"no-secret-files" usage:"skip the checks of secret files"`
}

// ValidateCommand returns the subcommand spec validate.
func ValidateCommand() plugin.Command {
	return plugin.Command{
		Name:    "spec validate",
		Summary: "validate an instance spec and its secret files",
		Long: `Validate an instance spec and the secret files that it references.

Secret files must exist and be readable only by root or the current user.
A missing spec is reported on standard error and exits 0.`,
		Example:  "  keel spec validate --spec instance.yaml --no-secret-files",
		Settings: func() any { return &validateSettings{specSettings: defaultSpecSettings()} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			s := settings.(*validateSettings)
			return s.withSpec(ctx, env, !s.NoSecretFiles, func(*apispec.Spec, *host.View) error {
				checked := "checked"
				if s.NoSecretFiles {
					checked = "not checked"
				}
				_, err := fmt.Fprintf(env.Out, "%s: ok (secret files %s)\n", document.Printable(s.Spec), checked)
				return err
			})
		},
	}
}

// withSpec loads and validates the spec, then calls do. A missing spec is reported on
// standard error and is not an error.
func (s *specSettings) withSpec(ctx context.Context, env plugin.Env, secrets bool, do func(*apispec.Spec, *host.View) error) error {
	name := document.Printable(s.Spec)
	failed := func(code int, err error) error { return &report.ExitError{Code: code, Err: report.Named(name, err)} }
	value, err := readDocument(ctx, s.Spec)
	if err != nil {
		return failed(report.ExitUnreadable, err)
	}
	if value == nil {
		_, err := fmt.Fprintf(env.Err, "%s: not found, nothing to do\n", name)
		return err
	}
	env.Note = func(source, sentence string) { _, _ = fmt.Fprintf(env.Err, "Warning: %s: %s\n", source, sentence) }
	spec, err := parse(env, plugin.Doc{Source: name, Value: value})
	if exit := new(report.ExitError); errors.As(err, &exit) {
		return failed(exit.Code, err)
	}
	files, err := host.OpenView(env.Root)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	defer func() { _ = files.Close() }() // nothing was written
	if secrets {
		check := func(path document.Path, file string) error {
			err := checkSecret(files, env.UID, path, file)
			if err == nil && path[len(path)-1] == "private_key" {
				err = checkPeers(spec, files, file)
			}
			return err
		}
		if err := spec.ValidateFiles(check).Err(); err != nil {
			return failed(report.ExitInvalid, err)
		}
	}
	return do(spec, files)
}

// readDocument reads the only document of a file. It returns nil if the file does not
// exist; a symlink to nothing is an error.
func readDocument(ctx context.Context, file string) (*document.Value, error) {
	data, err := localfile.ReadFile(ctx, file)
	if _, missing := os.Lstat(file); errors.Is(err, fs.ErrNotExist) && errors.Is(missing, fs.ErrNotExist) {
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

// checkSecret verifies the type, mode and owner of a secret file without reading it.
func checkSecret(files *host.View, uid int, path document.Path, file string) error {
	info, err := files.Lstat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && path[len(path)-1] == "private_key": // may be generated later
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s: secret file not found", file)
	case err != nil:
		return fmt.Errorf("%s: %w", file, localfile.Cause(err))
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s: secret file must be a regular file, not %s", file, info.Kind())
	case info.Mode().Perm()&0o077 != 0 || info.ACL:
		return fmt.Errorf("%s: secret file mode must be 0600 or stricter", file)
	case info.UID != 0 && info.UID != uid:
		return fmt.Errorf("%s: secret file must be owned by root", file)
	}
	return nil
}

// checkPeers rejects a WireGuard peer that has this host's own public key. An unreadable
// private key is ignored.
func checkPeers(spec *apispec.Spec, files *host.View, file string) error {
	text, err := files.Read(file, 1<<10)
	if err != nil {
		return nil
	}
	secret, err := base64.StdEncoding.DecodeString(strings.TrimSpace(string(text)))
	if err != nil {
		return nil
	}
	private, err := ecdh.X25519().NewPrivateKey(secret)
	peers := spec.Get("network", "overlay", "wireguard", "peers")
	if err != nil || peers == nil {
		return nil
	}
	own := base64.StdEncoding.EncodeToString(private.PublicKey().Bytes())
	for i, peer := range peers.Items {
		if peer.Get("public_key").Text == own {
			return fmt.Errorf("%s: is the key of peers[%d]: remove this machine from its own peers", file, i)
		}
	}
	return nil
}
