package session

import (
	"strings"
	"testing"
)

func TestCheckProvesAccess(t *testing.T) {
	const change = 100

	var (
		systemd  = process{pid: 1, name: "systemd"}
		listener = process{pid: 2, name: "sshd", title: "sshd: /usr/sbin/sshd -D [listener]", started: 1}
		remote   = process{pid: 9, name: "bash", connection: strings.Fields("192.0.2.9 40000 192.0.2.1 22")}
		local    = process{pid: 9, name: "bash", connection: strings.Fields("::1 40000 ::1 22")}
	)

	connection := func(shell process, accepted, authenticated Moment) Session {
		monitor := process{pid: 3, name: "sshd-session", title: "sshd-session: admin [priv]", started: accepted}
		return Session{shell, {pid: 4, name: "sshd-session", started: authenticated}, monitor, listener, systemd}
	}

	otherServer := func(started Moment) Session {
		return Session{remote, {pid: 4, name: "login", started: started}, {pid: 3, name: "tailscaled"}, systemd}
	}

	tests := []struct {
		name    string
		session Session
		wantErr string
	}{
		{"a new connection", connection(remote, 101, 102), ""},
		{"an old connection", connection(remote, 50, 51), "opened before"},
		{"an old connection that authenticates late", connection(remote, 50, 102), "opened before"},
		{"ssh localhost", connection(local, 101, 102), "from the host itself"},
		{"tmux", Session{remote, {pid: 5, name: "tmux: server"}, systemd}, "neither a console"},
		{"a virtual console", Session{{pid: 9, name: "bash", terminal: 4<<8 | 1}, systemd}, ""},
		{"the console of a container", Session{{pid: 9, name: "bash"}, {pid: 8, name: "login"}, systemd}, ""},
		{"an old login through another server", otherServer(50), "opened before"},
		{"a new one", otherServer(101), ""},
		{"lxc exec", Session{{pid: 9, name: "bash"}}, ""},
	}
	for _, tt := range tests {
		err := tt.session.CheckProvesAccess(change)

		isWanted := err != nil && tt.wantErr != "" && strings.Contains(err.Error(), tt.wantErr)
		if !isWanted && (err != nil || tt.wantErr != "") {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.wantErr)
		}
	}
}
