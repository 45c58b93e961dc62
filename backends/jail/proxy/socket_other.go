//go:build !linux

package proxy

import (
	"io"
	"net"
)

func newSocket(conn *net.TCPConn) io.ReadWriter { return conn }
