package converge

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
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

// WriteConf writes the first-boot variables to a file that only its owner can read.
func WriteConf(ctx context.Context, root, name, content string) error {
	return withTree(root, func(tree *host.Tree) error {
		_, err := tree.Put(ctx, name, strings.NewReader(content), host.Attr{Private: true, Last: host.Follow})
		return err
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
