package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// maxSocket is the length of the longest socket path that works on all supported systems.
const maxSocket = 103

// listen opens a Unix socket in a directory that only the agent's user can enter. It replaces a stale socket that a
// killed agent has left behind.
func listen(ctx context.Context, name string, log *slog.Logger) (net.Listener, error) {
	l, err := listenAt(ctx, name, log)
	if err != nil {
		return nil, fmt.Errorf("socket %s: %w", name, err)
	}

	return l, nil
}

func listenAt(ctx context.Context, name string, log *slog.Logger) (net.Listener, error) {
	path, err := filepath.Abs(name)
	if err != nil || name == "" || len(path) > maxSocket {
		return nil, &report.ExitError{
			Code: report.ExitInvalid,
			Err:  fmt.Errorf("specify a path of at most %d characters", maxSocket),
		}
	}

	dir := filepath.Dir(path)
	if err := makeDir(dir); err != nil {
		return nil, err
	}

	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}

	if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("other users can enter %s: put the socket in a directory with mode 0700, "+
			"or in a directory that does not exist yet",
			dir)
	}

	tree, err := host.OpenTree(dir)
	if err != nil {
		return nil, err
	}
	defer tree.Close() //nolint:errcheck // nothing was written

	unlock, err := tree.LockDirectory(ctx) // two agents may start at the same time
	if err != nil {
		return nil, err
	}
	defer unlock()

	if err := removeStaleSocket(ctx, path); err != nil {
		return nil, err
	}

	var config net.ListenConfig
	l, err := config.Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}

	if err := os.Chmod(path, 0o600); err != nil { //nolint:forbidigo // a socket, not a file
		return nil, errors.Join(err, l.Close())
	}

	return &trusted{l, []int{0, os.Geteuid()}, log}, nil
}

// removeStaleSocket removes the socket at path if nothing listens on it. It fails if an agent is listening, or if the
// path is not a socket.
func removeStaleSocket(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode().Type() != fs.ModeSocket:
		return errors.New("the existing file is not a socket: remove the file, or specify another path")
	}

	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", path)
	switch {
	case err == nil:
		_ = conn.Close()
		return errors.New("another agent is listening on this socket: stop that agent, or specify another path")
	case !strings.Contains(err.Error(), "connection refused"):
		return fmt.Errorf("another agent may be listening on this socket: %w: stop that agent, or specify another path", err)
	}

	return os.Remove(path) //nolint:forbidigo // a socket, not a file
}

// A trusted listener only accepts connections from the users in uids. The permissions of the socket and its directory
// already ensure that, so this check is a second defence in case someone changes them.
type trusted struct {
	net.Listener
	uids []int
	log  *slog.Logger
}

func (t *trusted) Accept() (net.Conn, error) {
	for {
		conn, err := t.Listener.Accept()
		if err != nil {
			return nil, err
		}

		uid := -1
		err = error(nil)
		if c, ok := conn.(*net.UnixConn); ok {
			uid, err = host.Peer(c)
		}

		if err == nil && slices.Contains(t.uids, uid) {
			return conn, nil
		}

		t.log.Warn("refused a connection: only root and the agent's user may use the socket", "uid", uid, "err", err)
		_ = conn.Close()
	}
}
