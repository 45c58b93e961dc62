package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/plugins/all"
)

// everyCommand returns the commands of the binary. One that several backends implement is
// returned once for each.
func everyCommand() []*cobra.Command {
	var commands []*cobra.Command

	for _, backend := range all.Set().Backends.Names() {
		a := &app{set: all.Set(), args: []string{"--backend=" + backend}, out: output.NewStream(os.Stdout)}

		queue := []*cobra.Command{a.command()}
		for len(queue) > 0 {
			commands = append(commands, queue[0])
			queue = append(queue[1:], queue[0].Commands()...)
		}
	}

	return commands
}

func TestTree_visibleCommands(t *testing.T) {
	root := Describe(all.Set())

	for path, want := range map[string]string{
		"cluster":    "approve backups cordon declare-lost drain export import init join label login remove-node restore revoke token uncordon use-etcd",
		"node":       "facts prune restarts",
		"volume":     "backup backups copies export extract import list move promote restore rm set-owner snapshot snapshots verify",
		"jail-agent": "memory preflight set shutdown",
	} {
		parent, _, err := root.Find([]string{path})
		if got := strings.Join(subcommands(parent), " "); err != nil || got != want {
			t.Errorf("keel %s lists %q, want %q: %v", path, got, want, err)
		}
	}

	for _, name := range []string{"rollback-watchdog", "snapshot", "cordon", "facts"} {
		if slices.Contains(subcommands(root), name) {
			t.Errorf("keel --help lists %s", name)
		}
	}
}

func TestTree_groupsSayWhatTheyAreFor(t *testing.T) {
	for _, cmd := range everyCommand() {
		if strings.HasPrefix(cmd.Short, "Commands of the") {
			t.Errorf("%s has no summary of its own: add one to Backend.Groups", cmd.CommandPath())
		}
	}
}

// Units, manifests, scripts and other programs rely on these command lines.
func TestTree_keepsEstablishedSpellings(t *testing.T) {
	for _, line := range []string{
		"node-agent --default-interval 1m --facts-interval 5m --host-root /host",
		"jail-agent",
		"controlplane --cluster-cidr 10.0.0.0/16 --service-cidr 10.1.0.0/16",
		"kata-agent",
		"diff --spec /etc/keel/instance.yaml --format json",
		"diff --root /mnt/old-appliance --spec old.yaml --format text",
		"inspect --root /mnt/old-appliance --output old.yaml --report old.txt",
		"spec validate --no-secret-files",
		"spec apply --system",
		"spec apply --system-only",
		"notify --level warn --check disk --path /",
		"rollback-watchdog --early",
		"jail-agent enter",
		"jail-agent proxy",
		"jail-agent shutdown",
	} {
		cmd, flags, err := Describe(all.Set()).Find(strings.Fields(line))
		if err == nil {
			err = cmd.ParseFlags(flags)
		}

		name, _, _ := strings.Cut(line, " --")
		if err != nil || cmd.CommandPath() != "keel "+name || cmd.DisableFlagParsing {
			t.Errorf("keel %s runs %s: %v", line, cmd.CommandPath(), err)
		}
	}
}

// A flag's help is "[for KINDS: ]MEANING[; details of this command][ (values)]". Its meaning, type
// and letter must be the same in every command.
func TestFlags_meanTheSameEverywhere(t *testing.T) {
	meaning := regexp.MustCompile(`^(?:for [^:]+: )?(.*?)(?:;| \(|$)`)

	type use struct{ command, definition string }
	first := map[string]use{}
	expectSame := func(spelling string, now use) {
		before, seen := first[spelling]
		if !seen {
			first[spelling] = now
		} else if before.definition != now.definition {
			t.Errorf("%s is\n\t%s in %s, but\n\t%s in %s",
				spelling, before.definition, before.command, now.definition, now.command)
			first[spelling] = now
		}
	}

	for _, cmd := range everyCommand() {
		path := cmd.CommandPath()
		if strings.HasPrefix(path, "keel compose ") || path == "keel image prune" { // its flags are those of Docker
			continue
		}

		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			valueType := f.Value.Type()
			if f.Name == "advertise-addr" { // a control plane also names its peers
				valueType = "string"
			}

			definition := fmt.Sprintf("%s %q -%s", valueType, meaning.FindStringSubmatch(f.Usage)[1], f.Shorthand)

			asInPodman := path == "keel exec" && f.Name == "user"
			if !asInPodman {
				expectSame("--"+f.Name, use{path, definition})
			}

			asInKubectl := path == "keel logs" && f.Name == "follow"
			if f.Shorthand != "" && !asInKubectl {
				expectSame("-"+f.Shorthand, use{path, "--" + f.Name})
			}

			if f.Name == "timeout" && !strings.Contains(f.Usage, "0 means no limit") {
				t.Errorf("%s --timeout: %s", path, f.Usage)
			}
		})
	}
}

func TestDash_isNeverTheNameOfAFile(t *testing.T) {
	t.Chdir(t.TempDir())

	for _, line := range []string{
		"diff --config -",
		"diff --facts -",
		"inspect --report -",
		"inspect --output-file -",
		"spec apply --conf -",
		"get jails --context-file -",
		"rollout status a --kubeconfig -",
		"cluster export -",
		"cluster import -",
		"manifest validate -",
	} {
		code, _, errs := newFixture(t).runReal(strings.Fields(line)...)
		if code != report.ExitUsage || !strings.Contains(errs, `"-" does not stand for standard input or output here`) {
			t.Errorf("keel %s: exit %d, err %q", line, code, errs)
		}
	}
}

func TestSpec_dashIsStandardInput(t *testing.T) {
	const valid = "version: 1\ninstance: {hostname: blog}\n"

	for _, tt := range []struct {
		line, input string
		code        int
		want        string
	}{
		{"diff", valid, report.ExitDrift, "instance.hostname: drift (declared blog, observed old)"},
		{"diff", "", report.ExitUnreadable, "stdin: "},
		{"spec validate", valid, 0, "stdin: ok"},
		{"spec validate", "", report.ExitUnreadable, "stdin: "},
		{"spec validate", "version: 1\nnonsense: 1\n", report.ExitInvalid, "stdin: "},
		{"spec render", valid, 0, "blog"},
		{"spec apply --conf /etc/inithooks.conf", valid, 0, "stdin applied to /etc/inithooks.conf"},
	} {
		f := newFixture(t)
		f.write("etc/hostname", "old\n")
		f.in = strings.NewReader(tt.input)

		code, out, errs := f.runReal(append(strings.Fields(tt.line), "--root", f.dir, "--spec", "-")...)
		if code != tt.code || !strings.Contains(out+errs, tt.want) {
			t.Errorf("keel %s < %q: exit %d, out %q, err %q", tt.line, tt.input, code, out, errs)
		}
	}
}

func TestInspect_outputIsAFormat(t *testing.T) {
	f := newFixture(t)
	f.write("root/etc/hostname", "blog\n")
	t.Chdir(f.dir)

	inspect := func(flags ...string) (code int, out string) {
		code, out, _ = f.runReal(append([]string{"inspect", "--root", "root"}, flags...)...)
		return code, out
	}

	_, asYAML := inspect("-o", "yaml")
	_, asJSON := inspect("--output", "json")
	expectSameData(t, asYAML, asJSON)

	if code, _ := inspect("--output", "wide"); code != report.ExitUsage {
		t.Errorf("an unknown format: exit %d", code)
	}

	inspect("--output", "old.yaml")
	inspect("-o", "json", "--output-file", "spec")

	for name, want := range map[string]string{"old.yaml": asYAML, "spec": asJSON, "json": "", "yaml": "", "wide": ""} {
		if got, _ := os.ReadFile(name); strings.ReplaceAll(string(got), f.dir, "DIR") != want {
			t.Errorf("file %s holds %q, want %q", name, got, want)
		}
	}
}

func TestGet_yamlAndJSONHoldTheSameData(t *testing.T) {
	for _, object := range []any{
		[]clusterapi.Token{{ID: "1234", CreatedBy: "alice"}},
		clusterapi.Service{Name: "web", Converged: true},
		map[string]any{"texts": []string{"\ttab\n", "\n\nblank", "null", "1e3", "é\u0085\x7f", ""}, "none": []int{}},
	} {
		printed := map[string]string{}
		for _, format := range []string{"yaml", "json"} {
			set := plugin.Set{Backends: plugin.NewRegistry[plugin.Backend]("backend")}
			set.Backends.Register("things", plugin.Backend{Kinds: []plugin.Kind{{
				Name:   "Thing",
				Plural: "things",
				Get: func(context.Context, plugin.Env, string) (plugin.Listing, error) {
					return plugin.Listing{Object: object}, nil
				},
			}}})

			var out strings.Builder
			a := newFixture(t).app(&out, t.Output(), "get", "things", "-o", format)
			a.set = set
			a.run(t.Context())

			printed[format] = out.String()
		}

		expectSameData(t, printed["yaml"], printed["json"])
	}
}

func expectSameData(t *testing.T, asYAML, asJSON string) {
	t.Helper()

	var fromYAML, fromJSON any
	if err := yaml.Unmarshal([]byte(asYAML), &fromYAML); err != nil {
		t.Errorf("%v in:\n%s", err, asYAML)
	}
	if err := json.Unmarshal([]byte(asJSON), &fromJSON); err != nil {
		t.Errorf("%v in:\n%s", err, asJSON)
	}

	// The decoders use different types for numbers.
	got, _ := json.MarshalIndent(fromYAML, "", " ")
	want, _ := json.MarshalIndent(fromJSON, "", " ")
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("(-JSON +YAML):\n%s", diff)
	}
}

func TestGet_withoutAJailClusterPointsToKubectl(t *testing.T) {
	t.Setenv("KEEL_CONTEXT", "")

	for line, want := range map[string]string{
		"get nodes":       "kubectl get nodes",
		"get services":    "kubectl",
		"cluster drain a": "kubectl",
	} {
		code, _, errs := newFixture(t).runReal(strings.Fields(line)...)
		if code != report.ExitUsage || !strings.Contains(errs, want) || !strings.Contains(errs, "KEEL_CONTEXT") {
			t.Errorf("keel %s: exit %d, err %q", line, code, errs)
		}
	}
}
