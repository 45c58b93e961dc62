package jailapi

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jail"
)

func status() *JailStatus {
	code, retry, delay := 2, 3, 8
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	return &JailStatus{
		Name: "web",
		Record: Record{Spec: &jail.Jail{APIVersion: jail.APIVersion, Kind: jail.Kind, Metadata: jail.Metadata{Name: "web"},
			Spec: jail.Spec{Image: "base/x", Command: []string{"/bin/x", "1"}, Resources: jail.Resources{CPU: "2", Memory: "1G"}}}},
		Phase: BackOff, LastExit: &Exit{Code: &code, At: &at}, ObservedSince: at, LastError: "start: no",
		Backoff: Backoff{RetryIn: &retry, Delay: &delay}, Address: "10.0.0.5", Limits: Limits{CPU: "2", Memory: "1G"},
	}
}

// Both forms of a status read back as the same status.
func TestMarshal(t *testing.T) {
	for _, form := range []string{YAML, JSON} {
		text, err := Marshal(&Applied{Changed: true, Steps: []Step{{Text: "start web", Result: "failed", Error: "no"}}, JailStatus: *status()}, form)
		if err != nil {
			t.Fatal(err)
		}
		if json := bytes.HasPrefix(text, []byte("{")); json != (form == JSON) {
			t.Errorf("%s begins with %.10s", form, text)
		}
		got := Applied{}
		if err := yaml.Unmarshal(text, &got); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		if diff := cmp.Diff(status(), &got.JailStatus); diff != "" || !got.Changed || len(got.Steps) != 1 {
			t.Errorf("%s: %+v\n%s", form, got, diff)
		}
	}
}

// Clients of the earlier agent read these keys.
func TestJailStatus_keys(t *testing.T) {
	text, err := Marshal(status(), YAML)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\n    deleting: false\n", "\nrunning: false\n", "\n    retry_in_secs: 3\n", "\n    current_delay_secs: 8\n", "\nlastError: 'start: no'\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("lacks %q:\n%s", want, text)
		}
	}
}

func TestExpand(t *testing.T) {
	for _, tt := range []struct{ pattern, name, want string }{
		{GetJails, "web", "GET /jails"},
		{PutJail, "web", "PUT /jails/web"},
		{GetLogs, "../a b", "GET /jails/..%2Fa%20b/logs"},
	} {
		if method, path := Expand(tt.pattern, tt.name); method+" "+path != tt.want {
			t.Errorf("%s of %q: %s %s, want %s", tt.pattern, tt.name, method, path, tt.want)
		}
	}
}

func TestAccepted(t *testing.T) {
	for accept, want := range map[string]string{"": YAML, "*/*": YAML, "application/yaml": YAML, "application/json; q=0.9": JSON} {
		if got := Accepted(accept); got != want {
			t.Errorf("%q: %s, want %s", accept, got, want)
		}
	}
}

func TestFrames(t *testing.T) {
	var conn bytes.Buffer
	f := NewFrames(&conn, &conn)
	large := bytes.Repeat([]byte("x"), maxFrame+1)
	if n, err := f.Writer(Stdout).Write(large); n != len(large) || err != nil {
		t.Fatal(n, err)
	}
	if n, err := f.Writer(Stdin).Write(nil); n != 0 || err != nil {
		t.Fatal(n, err)
	}
	if err := errors.Join(f.Send(Stdin, nil), f.Send(Exited, []byte("3"))); err != nil {
		t.Fatal(err)
	}
	var got []string
	size := 0
	for {
		kind, data, err := f.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if size += len(data); len(data) < 10 {
			got = append(got, string(kind)+string(data))
		}
	}
	if diff := cmp.Diff([]string{"ox", "i", "x3"}, got); diff != "" || size != len(large)+1 {
		t.Errorf("%d bytes; %s", size, diff)
	}
}

func TestFrames_damaged(t *testing.T) {
	for text, want := range map[string]string{
		"o\x00\x00":             "unexpected EOF",
		"o\x00\x00\x00\x02x":    "receive frame: unexpected EOF",
		"o\xff\xff\xff\xffxxxx": "receive frame: the frame has 4294967295 bytes, but at most 32768 are allowed",
	} {
		if _, _, err := NewFrames(strings.NewReader(text), nil).Receive(); err == nil || err.Error() != want {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}
