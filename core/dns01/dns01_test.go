package dns01

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
)

func TestLoad(t *testing.T) {
	t.Setenv("MY_DNS_A", "environment")
	t.Setenv("MY_DNS_B", "environment")
	for _, tt := range []struct {
		text string
		mode fs.FileMode
		want string
	}{
		{"# comment\n\nMY_DNS_B='a$b=#'\r\nX=\"c\"\nY=d==", 0o600, "map[MY_DNS_A:environment MY_DNS_B:a$b=# X:c Y:d==] <nil>"},
		{"X=hunter2", 0o640, "run chmod 600"},
		{"\nX: hunter2", 0o600, "line 2 must have the form"},
	} {
		file := t.TempDir() + "/dns.env"
		if err := errors.Join(os.WriteFile(file, []byte(tt.text), 0o600), os.Chmod(file, tt.mode)); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(Load(t.Context(), "my-dns", file)); !strings.Contains(got, tt.want) || strings.Contains(got, "hunter2") {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}

func TestRedact(t *testing.T) {
	s := Settings{"USER": "hunter", "PASSWORD": "hunter2", "EXEC_PATH": "/bin/hook", "DEBUG": "1"}
	if got, want := s.Redact("/bin/hook: 401 for hunter:hunter2"), "/bin/hook: 401 for $USER:$PASSWORD"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRedact_everyOccurrenceOfEveryCredential(t *testing.T) {
	for name := range strings.FieldsSeq("A_KEY A_SECRET A_TOKEN A_URL A_ENDPOINT_TOKEN A_PATH_KEY") {
		if got := (Settings{name: "hunter2"}).Redact("hunter2 hunter2"); strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

func TestLoad_takesNoVariableOfAnotherProvider(t *testing.T) {
	for _, name := range []string{"MINE_KEY", "MINER_KEY", "NOT_MINE_KEY"} {
		t.Setenv(name, "a")
	}

	if got := fmt.Sprint(Load(t.Context(), "mine", "")); got != "map[MINE_KEY:a] <nil>" {
		t.Errorf("got %s", got)
	}
}

func TestRequire_takesEmptyForMissing(t *testing.T) {
	if err := (Settings{"A": "a", "B": ""}).Require("A", "B", "C"); !strings.Contains(fmt.Sprint(err), "add B, C to") {
		t.Errorf("got %v", err)
	}
}
