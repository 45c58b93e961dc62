package linux

import "testing"

func TestLegacyTableDrops(t *testing.T) {
	const dropping = "*filter\n:INPUT DROP [0:0]\n:FORWARD DROP [0:0]\n"

	tests := []struct {
		name        string
		rules       string
		wantInput   bool
		wantForward bool
	}{
		{"no table", "", false, false},
		{"Docker", "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD DROP [0:0]\n", false, true},
		{"no rule for jails", dropping + "-A INPUT -i lo -j ACCEPT\n", true, true},
		{"a route of ufw", dropping + "-A ufw-user-forward -i keel0 -j ACCEPT\n", true, false},
		{"the relay", dropping + "-A INPUT -i keel+ -p tcp -m tcp --dport 7625 -j ACCEPT\n", false, true},
		{"a rule of Docker", dropping + "-A DOCKER-USER -i keel+ -j ACCEPT\n", true, false},
		{"an output rule", dropping + "-A ufw-user-output -o keel0 -j ACCEPT\n", true, true},
		{"a comment", dropping + "-A INPUT -m comment --comment keel-agent -j ACCEPT\n", true, true},
		{"a chain for both", dropping + "-A trusted -i keel+ -j ACCEPT\n", false, false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := inputHook().legacyTableDrops(tt.rules); got != tt.wantInput {
				t.Errorf("drops incoming packets: got %t, want %t", got, tt.wantInput)
			}

			if got := forwardHook().legacyTableDrops(tt.rules); got != tt.wantForward {
				t.Errorf("drops forwarded packets: got %t, want %t", got, tt.wantForward)
			}
		})
	}
}
