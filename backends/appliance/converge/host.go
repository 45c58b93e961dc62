package converge

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/statefile"
)

// Lock checks that the caller may modify the host, and takes the host's lock.
func Lock(ctx context.Context, env plugin.Env) (unlock func(), err error) {
	if err := env.RequireRoot("root"); err != nil {
		return nil, err
	}

	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return nil, err
	}

	release, err := env.Lock(ctx, tree, "keel spec apply")
	if err != nil {
		return nil, errors.Join(err, tree.Close())
	}

	return func() {
		release()
		_ = tree.Close()
	}, nil
}

// Begin creates the transaction for one apply. The caller must call release after the transaction has finished.
func Begin(env plugin.Env, o transaction.Options) (t *transaction.Transaction, release func(), err error) {
	tree, err := host.OpenTree(env.Root)
	if err != nil {
		return nil, nil, err
	}

	return transaction.New(env, tree, o), func() { _ = tree.Close() }, nil
}

// WithConsent guards against running programs from a root directory other than the live system. Such a directory may
// come from an untrusted source, and its programs would run as root. For such a directory, the returned environment
// refuses every command, unless the user has agreed by passing --run-root-tools.
func WithConsent(env plugin.Env, agreed bool) plugin.Env {
	if agreed || path.Clean(env.Root) == "/" {
		return env
	}

	env.Run = command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		return nil, errNoConsent(c.Argv[0], env.Root)
	})

	return env
}

func errNoConsent(programs, root string) error {
	return fmt.Errorf("this command would run %s from %s as root: if you trust that tree, add --run-root-tools", programs, root)
}

// WriteConf writes the first-boot variables to a file that only its owner can read.
func WriteConf(ctx context.Context, root, name, content string) error {
	return withTree(root, func(tree *host.Tree) error {
		_, err := tree.Put(ctx, name, strings.NewReader(content), host.Attr{Private: true, Last: host.Follow})
		return err
	})
}

// WriteMetrics writes a metrics file with mode 0644, because node_exporter does not run as root.
func WriteMetrics(ctx context.Context, root, name, content string) error {
	return withTree(root, func(tree *host.Tree) error {
		_, err := tree.Put(ctx, name, strings.NewReader(content), host.Attr{Mode: new(fs.FileMode(0o644))})
		return err
	})
}

// SaveRecord saves record in one of Keel's own state files. Only the file's owner can read it.
func SaveRecord(ctx context.Context, root string, format statefile.Format, name string, record any) error {
	return withTree(root, func(tree *host.Tree) error {
		return format.Save(ctx, tree.Own(), name, record, host.Attr{Parents: 0o755})
	})
}

func withTree(root string, f func(*host.Tree) error) error {
	tree, err := host.OpenTree(root)
	if err != nil {
		return err
	}
	defer func() { _ = tree.Close() }() // each write is already synced

	return f(tree)
}
