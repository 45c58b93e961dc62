package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/mattn/go-shellwords"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/plugins/all"
	"github.com/tlspu/keel/test/support/golden"
)

const generated = "<!-- Made from the code by `make generate`; do not edit. -->\n\n"

// TestReference_isFresh compares docs/reference/cli with the binary: a page for each command, the
// list of commands, and the table of exit codes.
func TestReference_isFresh(t *testing.T) {
	dir := filepath.Join("..", "..", "docs", "reference", "cli")
	root := Describe(all.Set())
	shared := sharedFlags(t, root)

	want := map[string]string{
		"exit-codes.md":   exitCodesPage(),
		"commands.md":     commandsPage(root),
		"shared-flags.md": sharedFlagsPage(shared),
	}
	for _, cmd := range pages(root) {
		want[pageName(cmd)] = page(cmd, shared)
	}
	for name, backends := range otherBackends {
		for _, backend := range backends {
			want[name+"-"+backend+".md"] = page(commandOf(backend, name), shared)
		}
	}
	got := map[string]string{}
	files, err := filepath.Glob(filepath.Join(dir, "*.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(string(content), generated) { // others are written by hand
			got[filepath.Base(file)] = string(content)
		}
	}
	if *golden.Update {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		for name := range got {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		for name, content := range want {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		return
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("docs/reference/cli is not what `make generate` makes of it (-want +got):\n%s", diff)
	}
}

// otherBackends lists the commands that several backends have, with those that are not the default.
var otherBackends = map[string][]string{"controlplane": {"kubernetes"}, "status": {"jail", "kubernetes"}, "ui": {"jail"}}

func commandOf(backend, name string) *cobra.Command {
	a := &app{set: all.Set(), args: []string{"--backend=" + backend}, out: output.NewStream(io.Discard), err: io.Discard}

	return child(a.command(), name)
}

func TestHelp_hasExamplesAndGroups(t *testing.T) {
	root := Describe(all.Set())
	for queue := []*cobra.Command{root}; len(queue) > 0; queue = append(queue[1:], queue[0].Commands()...) {
		if cmd := queue[0]; !cmd.Hidden && !cmd.IsAdditionalHelpTopicCommand() && !strings.Contains(cmd.UsageString(), "\nExamples:\n") {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
	}
	_, ungrouped, _ := strings.Cut(root.UsageString(), "\nOther Commands:\n")
	ungrouped, _, _ = strings.Cut(ungrouped, "\n\n")
	var names []string
	for line := range strings.Lines(ungrouped) {
		names = append(names, strings.Fields(line)[0])
	}
	if diff := cmp.Diff([]string{"backends", "completion", "version"}, names); diff != "" {
		t.Errorf("commands without a group (-want +got):\n%s", diff)
	}
}

func TestHelp_examplesParse(t *testing.T) {
	queue := []*cobra.Command{Describe(all.Set())}
	for name, backends := range otherBackends {
		for _, backend := range backends {
			queue = append(queue, commandOf(backend, name))
		}
	}

	for ; len(queue) > 0; queue = append(queue[1:], queue[0].Commands()...) {
		for line := range strings.SplitSeq(queue[0].Example, "\n") {
			if arguments, isKeel := strings.CutPrefix(line, "  keel "); isKeel {
				if err := parseExample(arguments); err != nil {
					t.Errorf("%s --help: keel %s: %v", queue[0].CommandPath(), arguments, err)
				}
			}
		}
	}
}

// parseExample checks the arguments of keel without running the command. It builds a fresh command tree, because the
// arguments select the backend, and each backend has its own flags.
func parseExample(arguments string) error {
	args, err := shellwords.Parse(arguments) // stops at the first shell operator
	if err != nil {
		return err
	}

	a := &app{set: all.Set(), args: args, out: output.NewStream(io.Discard), err: io.Discard}
	root := a.command()

	cmd, rest, err := root.Find(withLongGroupFlags(root, a.catalog().backends(), args))
	if err != nil {
		return err
	}

	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}

	// A group accepts any arguments, and only rejects an unknown subcommand when it runs.
	if cmd.HasSubCommands() {
		return noArgs(cmd, cmd.Flags().Args())
	}

	return cmd.ValidateArgs(cmd.Flags().Args())
}

// pages returns the commands that have a page: those that do something.
func pages(cmd *cobra.Command) []*cobra.Command {
	var list []*cobra.Command
	for _, sub := range cmd.Commands() {
		if sub.Hidden || sub.Name() == "help" || sub.Name() == "completion" || sub.IsAdditionalHelpTopicCommand() {
			continue
		}
		if !sub.HasSubCommands() || sub.Annotations[config.AnnotationSection] != "" {
			list = append(list, sub)
		}
		list = append(list, pages(sub)...)
	}
	return list
}

func pageName(cmd *cobra.Command) string {
	return section(strings.TrimPrefix(cmd.CommandPath(), "keel ")) + ".md"
}

func commandsPage(root *cobra.Command) string {
	var b strings.Builder
	b.WriteString(generated + "# Commands\n\n| command | |\n|---|---|\n")
	for _, cmd := range pages(root) {
		fmt.Fprintf(&b, "| [%s](%s) | %s |\n", cmd.CommandPath(), pageName(cmd), cmd.Short)

		for _, backend := range otherBackends[strings.TrimPrefix(cmd.CommandPath(), "keel ")] {
			fmt.Fprintf(&b, "| [keel %s --backend %s](%[1]s-%[2]s.md) | %s |\n", cmd.Name(), backend, commandOf(backend, cmd.Name()).Short)
		}
	}
	b.WriteString("\n`keel completion SHELL` prints a completion script for bash, zsh, fish or powershell. `keel COMMAND --help` prints a description, examples and flags. See also [shared flags](shared-flags.md), [settings](settings.md), [output](output.md) and [exit codes](exit-codes.md).\n")
	return b.String()
}

func page(cmd *cobra.Command, shared []flagGroup) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s# %s\n\n", generated, cmd.CommandPath())
	about := cmd.Long
	if about == "" {
		about = cmd.Short + "."
	}
	fmt.Fprintf(&b, "%s\n\n```\n%s\n```\n", about, cmd.UseLine())
	if cmd.Example != "" {
		unindented := strings.ReplaceAll(strings.TrimPrefix(cmd.Example, "  "), "\n  ", "\n")
		fmt.Fprintf(&b, "\n```sh\n%s\n```\n", unindented)
	}

	section := cmd.Annotations[config.AnnotationSection]

	if slices.Contains(daemons, section) {
		b.WriteString(daemonFlags(cmd))
	} else {
		b.WriteString(commandFlags(cmd, shared))
	}

	if section != "" {
		fmt.Fprintf(&b, "\nIts section in the [settings](settings.md) is `%s`.\n", section)
	}

	return b.String()
}

// daemons are often configured through their environment, so their pages list every flag with its variables.
var daemons = []string{"controlplane", "jail-agent", "kata-agent", "node-agent"}

func daemonFlags(cmd *cobra.Command) string {
	var b strings.Builder
	b.WriteString("\n| flag | default | environment | |\n|---|---|---|---|\n")

	for _, f := range ownFlags(cmd) {
		variables := strings.Join(coded(f.Annotations[config.AnnotationEnv]), ", ")
		fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", flagName(f), code(f.DefValue), variables, f.Usage)
	}

	return b.String()
}

// commandFlags has a link in place of each group whose flags the command has, with the same defaults and meanings.
func commandFlags(cmd *cobra.Command, shared []flagGroup) string {
	var rows, links []string

	for _, f := range ownFlags(cmd) {
		rows = append(rows, flagRow(f))
	}

	for _, group := range shared {
		others := slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return slices.Contains(group.rows, row) })

		if len(others)+len(group.rows) == len(rows) {
			rows = others
			links = append(links, fmt.Sprintf("[%s](shared-flags.md#%s)", group.title, strings.ToLower(group.title)))
		}
	}

	if len(links) == 0 {
		return flagTable(rows)
	}

	return flagTable(rows) + "\nShared flags: " + strings.Join(links, ", ") + ".\n"
}

// A flagGroup has flags that many commands take, as rows of a table.
type flagGroup struct {
	title string
	rows  []string
}

// sharedFlags reads each group from one command that has it.
func sharedFlags(t *testing.T, root *cobra.Command) []flagGroup {
	group := func(title, command string, names ...string) flagGroup {
		cmd, _, err := root.Find(strings.Fields(command))
		if err != nil {
			t.Fatal(err)
		}

		rows := make([]string, len(names))
		for i, name := range names {
			rows[i] = flagRow(cmd.Flag(name))
		}

		return flagGroup{title: title, rows: rows}
	}

	return []flagGroup{
		group("Compose", "compose up", "allow-file", "env-file", "file", "profile", "project-directory", "project-name"),
		group("Jails", "compose up", "context-file", "socket"),
		group("Kubernetes", "rollout status", "as", "cluster", "context", "kubeconfig", "user"),
		group("Logging", "compose up", "log-format", "log-level"),
	}
}

func sharedFlagsPage(groups []flagGroup) string {
	var b strings.Builder
	b.WriteString(generated + "# Shared flags\n\nThe page of each [command](commands.md) says which of these groups it takes.\n")

	for _, group := range groups {
		fmt.Fprintf(&b, "\n## %s\n%s", group.title, flagTable(group.rows))
	}

	return b.String()
}

func ownFlags(cmd *cobra.Command) (flags []*pflag.Flag) {
	cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			flags = append(flags, f)
		}
	})

	return flags
}

func flagTable(rows []string) string {
	if len(rows) == 0 {
		return ""
	}

	return "\n| flag | default | |\n|---|---|---|\n" + strings.Join(rows, "")
}

// flagRow leaves out the first environment variable, whose name follows the rule in settings.md.
func flagRow(f *pflag.Flag) string {
	usage := f.Usage
	if variables := f.Annotations[config.AnnotationEnv]; len(variables) > 1 {
		usage += "; also set by " + strings.Join(coded(variables[1:]), ", ")
	}

	return fmt.Sprintf("| %s | %s | %s |\n", flagName(f), code(f.DefValue), usage)
}

func flagName(f *pflag.Flag) string {
	name := "--" + f.Name
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	if f.Value.Type() != "bool" {
		kind := map[string]string{"stringArray": "TEXT", "string": "TEXT", "int": "NUMBER", "duration": "DURATION"}[f.Value.Type()]
		name += " " + kind
	}
	return code(name)
}

func code(text string) string {
	if text == "" || text == "[]" {
		return ""
	}
	return "`" + text + "`"
}

func coded(texts []string) []string {
	list := make([]string, len(texts))
	for i, text := range texts {
		list[i] = code(text)
	}
	return list
}

func exitCodesPage() string {
	var b strings.Builder
	b.WriteString(generated + "# Exit codes\n\nAll commands use this table. A reserved code is not in use yet, but its meaning is fixed.\n\n" +
		"If several errors occur, the order of precedence is: 2, 3, 15, 16, 31, 30, 32. For `diff` the order is 2, 3, 14, 13.\n\n" +
		"| code | name | meaning |\n|---|---|---|\n")
	for _, c := range output.ExitCodes() {
		meaning := c.Meaning
		if c.Reserved {
			meaning = "Reserved. " + meaning
		}
		fmt.Fprintf(&b, "| %d | %s | %s |\n", c.Code, c.Name, meaning)
	}
	return b.String()
}
