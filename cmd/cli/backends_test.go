package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/plugins/all"
)

func TestBackendCommands_run(t *testing.T) {
	tests := []struct {
		name         string
		args         []string
		want         int
		wantErr      string
		wantSettings any
		wantArgs     []string
	}{
		{name: "one word", args: []string{"note-agent", "x", "y"}, wantSettings: &agentSettings{}, wantArgs: []string{"x", "y"}},
		{name: "two words", args: []string{"note", "apply", "x"}, wantArgs: []string{"x"}},
		{name: "the first backend is the default", args: []string{"serve"}, wantSettings: &noteServer{Port: 1}},
		{name: "arguments that it does not take", args: []string{"serve", "x"}, want: 1, wantErr: "Usage: keel serve [flags]\nError: unexpected argument \"x\"\n"},
		{name: "chosen", args: []string{"serve", "--backend", "notes", "--port", "2"}, wantSettings: &noteServer{Port: 2}},
		{name: "chosen, and its flags are there", args: []string{"serve", "--paper", "letter", "--backend=sheets"}, wantSettings: &sheetServer{Paper: "letter"}},
		{name: "a choice that has no default", args: []string{"serve", "--backend=sheets"}, wantSettings: &sheetServer{}},
		{name: "a root that is not there", args: []string{"note-agent", "--root", "/none"}, want: 2, wantErr: "Error: root /none: no such file or directory: specify the host's root directory with --root; / is the local host\n"},
		{name: "flags of the other are not", args: []string{"serve", "--port", "2", "--backend=sheets"}, want: 1, wantErr: "Usage: keel serve [flags]\nError: unknown flag: --port (see keel serve --help)\n"},
		{name: "a backend that there is not", args: []string{"serve", "--backend", "stone"}, want: 1, wantErr: "Usage: keel serve [flags]\nError: unknown backend \"stone\": use notes or sheets\n"},
		{name: "a default that is not the first", args: []string{"print"}, wantSettings: &sheetServer{}},
		{name: "a default that is not in this binary", args: []string{"sell"}, want: 1, wantErr: "Usage: keel sell [flags]\nError: sell is not available for the default backend stones in this version of Keel: use --backend=sheets\n"},
		{name: "the same, and flags of another", args: []string{"sell", "--paper", "a4"}, want: 1, wantErr: "Usage: keel sell [flags]\nError: sell is not available for the default backend stones in this version of Keel: use --backend=sheets\n"},
		{name: "the same, and chosen", args: []string{"sell", "--backend=stones"}, want: 1, wantErr: "Usage: keel sell [flags]\nError: sell is not available for the default backend stones in this version of Keel: use --backend=sheets\n"},
		{name: "another than the missing default", args: []string{"sell", "--backend", "sheets", "--paper", "a4"}, wantSettings: &sheetServer{Paper: "a4"}},
		{name: "neither the missing default nor another", args: []string{"sell", "--backend=notes"}, want: 1, wantErr: "Usage: keel sell [flags]\nError: unknown backend \"notes\": use sheets\n"},
		{name: "an exit code of its own", args: []string{"note-agent", "fail"}, want: 31, wantErr: "Error: conflict\n", wantSettings: &agentSettings{}, wantArgs: []string{"fail"}},
		{name: "cancelled, and by no signal", args: []string{"note-agent", "give", "up"}, want: 16, wantErr: "Error: wait for a part of it: context canceled\n", wantSettings: &agentSettings{}, wantArgs: []string{"give", "up"}},
		{name: "half a name", args: []string{"note"}, want: 1, wantErr: "Commands of the notes backend\n"},
		{name: "half a name and an error", args: []string{"note", "aply"}, want: 1, wantErr: "Usage: keel note COMMAND\nError: unknown command \"aply\" for \"keel note\" (did you mean apply?)\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			code, out, errs := f.run(append(tt.args, "--log-level=warn")...)
			if strings.HasPrefix(tt.name, "half") {
				code, out, errs = f.run(tt.args...)
			}
			if code != tt.want || out != "" {
				t.Errorf("exit %d, want %d; out %q", code, tt.want, out)
			}
			if !strings.HasPrefix(errs, tt.wantErr) || tt.wantErr == "" && errs != "" {
				t.Errorf("err %q, want %q", errs, tt.wantErr)
			}
			if _, ok := tt.wantSettings.(*agentSettings); ok {
				if _, ok := f.settings.(*agentSettings); !ok {
					t.Errorf("settings %#v", f.settings)
				}
			} else if diff := cmp.Diff(tt.wantSettings, f.settings); diff != "" {
				t.Errorf("settings (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.wantArgs, f.env.Args); len(tt.wantArgs)+len(f.env.Args) > 0 && diff != "" {
				t.Errorf("args (-want +got):\n%s", diff)
			}
		})
	}
}

func TestBackendCommands_helpWithoutTheDefaultBackend(t *testing.T) {
	code, out, errs := newFixture(t).run("sell", "--help")
	for _, want := range []string{"Sell sheets", "--paper", "backend to use (sheets); stones is not available in this version (default \"stones\")"} {
		if code != 0 || errs != "" || !strings.Contains(out, want) {
			t.Errorf("exit %d, err %q, want %q in\n%s", code, errs, want, out)
		}
	}
}

func TestBackendCommands_sheetPaperMustBeOneOfItsValues(t *testing.T) {
	f := newFixture(t)
	code, _, errs := f.run("serve", "--backend=sheets", "--paper", "a5")
	if want := "--paper: must be one of a4, letter, not \"a5\""; code != 1 || !strings.Contains(errs, want) {
		t.Errorf("exit %d, err %q, want %q", code, errs, want)
	}
}

func TestBackendCommands_envWithHost(t *testing.T) {
	f := newFixture(t)
	f.uid = 7
	if code, _, errs := f.run("note-agent"); code != 0 {
		t.Fatalf("exit %d: %s", code, errs)
	}
	if f.env.Root != f.dir || f.env.UID != 7 || f.env.LockTimeout != defaultLockTimeout || f.env.Now == nil {
		t.Errorf("env %+v", f.env)
	}
	if _, ok := f.env.Run.(noHostRunner); ok {
		t.Error("it reaches no machine")
	}
}

func TestBackendCommands_envWithoutHost(t *testing.T) {
	f := newFixture(t)
	if code, _, errs := f.run("note", "apply"); code != 0 {
		t.Fatalf("exit %d: %s", code, errs)
	}
	if f.env.Root != "" {
		t.Errorf("root %q", f.env.Root)
	}
	_, err := f.env.Run.Run(t.Context(), command.Cmd{Argv: []string{"true"}, Query: true})
	if err == nil || err.Error() != "run true: this command has no access to a host" {
		t.Errorf("a command: %v", err)
	}
}

func TestBackendCommands_logFormat(t *testing.T) {
	for _, tt := range []struct {
		name string
		args []string
		want string
	}{
		{"text", nil, "level=INFO msg=ran args=[x]\n"},
		{"json", []string{"--log-format", "json"}, `"level":"INFO","msg":"ran","args":["x"]}` + "\n"},
		{"level", []string{"--log-level", "warn"}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			_, _, errs := f.run(append([]string{"note", "apply", "x"}, tt.args...)...)
			if !strings.HasSuffix(errs, tt.want) || tt.want == "" && errs != "" {
				t.Errorf("log %q, want %q", errs, tt.want)
			}
		})
	}
}

func TestBackendCommands_suggestTheFlagOfTheSpecification(t *testing.T) {
	c := newGoldenCase(t, diffCases+"/appliance-full")
	code, out, errs := c.run("spec validate /case/spec.yaml")
	want := "Usage: keel spec validate [flags]\nError: unexpected argument \"/case/spec.yaml\": use --spec to specify the spec\n"
	if code != 1 || out != "" || errs != want {
		t.Errorf("exit %d, out %q, err %q, want %q", code, out, errs, want)
	}
}

func TestStatus_findsItsBackend(t *testing.T) {
	for _, tt := range []struct {
		line, context string
		isJail        bool
	}{
		{"status", "", false},
		{"status -o json", "operator.json", true},
		{"ui --port 80", "operator.json", true},
		{"status --socket=a", "", true},
		{"ui --context-file a", "", true},
		{"status --context production", "operator.json", false},
		{"status --backend kubernetes", "operator.json", false},
	} {
		t.Setenv("KUBECONFIG", "config")
		t.Setenv("KEEL_CONTEXT", tt.context)

		a := &app{set: all.Set(), args: strings.Fields(tt.line), out: output.NewStream(io.Discard), err: io.Discard}

		if isJail := child(a.command(), a.args[0]).Flag("socket") != nil; isJail != tt.isJail {
			t.Errorf("want %+v", tt)
		}
	}
}

func TestStatus_findsItsBackendFromTheVariableOfAFlag(t *testing.T) {
	t.Setenv("KUBECONFIG", "config")
	t.Setenv("KEEL_STATUS_CONTEXT_FILE", "operator.json")

	a := &app{set: all.Set(), args: []string{"status"}, out: output.NewStream(io.Discard), err: io.Discard}

	if child(a.command(), "status").Flag("socket") == nil {
		t.Error("it shows Kubernetes")
	}
}
