package cli_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/term"
	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
)

// agentVariable makes a test run keel exec -t at the socket that it names.
const agentVariable = "KEEL_TEST_AGENT"

// In a terminal every key reaches the command, also Ctrl-C. The command knows the size,
// and the terminal is restored.
func TestExec_terminal(t *testing.T) {
	if socket := os.Getenv(agentVariable); socket != "" {
		execInTerminal(t, socket)
		return
	}
	sizes := make(chan command.Size, 1)
	sizes <- command.Size{Rows: 30, Columns: 90}
	keys, press := io.Pipe()
	socket := listen(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request jailapi.Exec
		text, _ := io.ReadAll(r.Body)
		if err := yaml.Unmarshal(text, &request); err != nil || request.Terminal == nil {
			response(w, http.StatusBadRequest, "no terminal")
			return
		}
		conn, frames := upgrade(w)
		defer func() { _ = conn.Close() }()
		_ = frames.Send(jailapi.Stdout, fmt.Appendf(nil, "%+v\r\n", *request.Terminal))
		sizes <- command.Size{Rows: 40, Columns: 100}
		if kind, data, err := frames.Receive(); kind != jailapi.Resize || err != nil {
			_ = frames.Send(jailapi.Failed, fmt.Appendf(nil, "got %c%s", kind, data))
			return
		}
		go func() { _, _ = press.Write([]byte{3}) }() // Ctrl-C
		_, data, _ := frames.Receive()
		_ = frames.Send(jailapi.Stdout, fmt.Appendf(nil, "key %v\r\n", data))
		_ = frames.Send(jailapi.Exited, []byte("3"))
	}))
	var out bytes.Buffer
	status, err := command.Exec{}.Attach(t.Context(), command.Cmd{
		Argv: []string{os.Args[0], "-test.run=^TestExec_terminal$"}, Env: []string{agentVariable + "=" + socket, "TERM=vt100"},
	}, command.Streams{In: keys, Out: &out, Err: &out, Terminal: sizes})
	_ = press.Close()
	for _, want := range []string{"{Type:vt100 Rows:30 Columns:90}", "key [3]", "exit 3, restored: true"} {
		if !strings.Contains(out.String(), want) || status != 0 || err != nil {
			t.Errorf("lacks %q; status %d, %v:\n%s", want, status, err, out.String())
		}
	}
}

// execInTerminal prints the result, and whether the terminal is unchanged.
func execInTerminal(t *testing.T, socket string) {
	before, err := term.GetState(0)
	if err != nil {
		t.Fatal(err)
	}
	subcommands := cli.Commands()
	subcommand := subcommands[slices.IndexFunc(subcommands, func(r plugin.Command) bool { return r.Name == "exec" })]
	settings := subcommand.Settings()
	s := reflect.ValueOf(settings).Elem()
	s.FieldByName("Socket").SetString(socket)
	s.FieldByName("Terminal").SetBool(true)
	err = subcommand.Run(t.Context(), plugin.Env{Args: []string{"web", "/bin/sh"}, In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, settings)
	after, _ := term.GetState(0)
	fmt.Printf("%v, restored: %t\n", err, reflect.DeepEqual(before, after))
}
