package daemon

import (
	"crypto/tls"
	"net"
	"net/http"
	"testing"
	"time"
)

type pipeListener struct{ net.Listener }

func (pipeListener) Accept() (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func TestLimit_sparesAuthenticatedConnectionsButLeavesRoom(t *testing.T) {
	l := &limitListener{Listener: pipeListener{}, maxConns: 4}

	var all []net.Conn

	for range 6 {
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}

		MarkAuthenticated(new(http.Request).WithContext(withConn(t.Context(), tls.Server(conn, nil))))
		all = append(all, conn)
	}

	for i, open := range []bool{true, true, true, false, false, true} {
		if err := all[i].SetDeadline(time.Time{}); (err == nil) != open {
			t.Errorf("connection %d: got %v", i, err)
		}
	}
}
