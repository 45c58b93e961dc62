package systemd

import "testing"

func TestListeners_ofASocketInUseNowOrAfterABoot(t *testing.T) {
	for state, want := range map[string]int{"ActiveState=active": 1, "UnitFileState=enabled": 1, "ActiveState=inactive": 0} {
		client := timeline("", state+"\nListen=[::]:2222")

		if got, err := client.Listeners(t.Context(), "ssh.socket"); len(got) != want || err != nil {
			t.Errorf("%s: got %q, %v", state, got, err)
		}
	}
}
