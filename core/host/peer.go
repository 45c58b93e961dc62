package host

import (
	"errors"
	"fmt"
	"net"
)

// Peer returns the UID of the process at the other end of a Unix socket.
func Peer(c *net.UnixConn) (uid int, err error) {
	raw, err := c.SyscallConn()
	if err == nil {
		var peerErr error
		err = raw.Control(func(fd uintptr) { uid, peerErr = peer(int(fd)) })
		err = errors.Join(err, peerErr)
	}

	if err != nil {
		return -1, fmt.Errorf("get peer credentials: %w", err)
	}

	return uid, nil
}
