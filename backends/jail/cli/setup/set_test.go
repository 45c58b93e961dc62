package setup

import (
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/must"
)

func TestSet(t *testing.T) {
	for _, tt := range []struct {
		name    string
		before  string
		args    string
		want    string
		wantErr string
	}{
		{"no section", "alert: {mail: root}\n", "subnet 10.88.0.0/22", "alert: {mail: root}\njail-agent:\n  subnet: 10.88.0.0/22\n", ""},
		{"a section in one line", "jail-agent: {min-ready: 0s}\n", "allow-device /a", "jail-agent: {min-ready: 0s, allow-device: [/a]}\n", ""},
		{"a list", "jail-agent:\n  allow-device: [/a]\n", "allow-device /a /b", "jail-agent:\n  allow-device:\n    - /a\n    - /b\n", ""},
		{"a duration", "jail-agent: {min-ready: 0s}\n", "min-ready 3s", "jail-agent: {min-ready: 3s}\n", ""},
		{"a switch", "", "user-namespaces true", "jail-agent:\n  user-namespaces: true\n", ""},
		{"a name that looks like a number", "", "node-id 17", "jail-agent:\n  node-id: \"17\"\n", ""},
		{"a typo", "", "subnets a", "", "has no setting"},
		{"a wrong type", "", "keep-snapshots many", "", "is no value"},
		{"two values", "", "subnet a b", "", "takes one value"},
		{"a secret", "", "token a", "", "keel cluster join"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			path := t.TempDir() + "/keel.yaml"
			write(path, tt.before)

			args := strings.Fields(tt.args)

			err := must.Get(readSettings(path)).setForAgent(t.Context(), args[0], args[1:])
			if (err != nil) != (tt.wantErr != "") || (err != nil && !strings.Contains(err.Error(), tt.wantErr)) {
				t.Errorf("got %v, want %q", err, tt.wantErr)
			}

			if got := string(must.Get(os.ReadFile(path))); got != tt.want {
				t.Errorf("the file is %q, want %q", got, tt.want)
			}
		})
	}
}
