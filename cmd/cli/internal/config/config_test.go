package config

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/test/support/must"
)

type applySettings struct {
	Root   string `flag:"root"`
	DryRun bool   `flag:"dry-run"`
	Mode   string `flag:"mode" enum:"audit|enforce"`
	Server string `flag:"server" unless:"root"`
}

// A loadCase has the sources of the settings of a command named apply.
type loadCase struct {
	file  string
	env   string // NAME=VALUE, without the command's prefix
	flags string
	want  string
}

func (c loadCase) load(t *testing.T) (applySettings, error) {
	t.Helper()

	got := applySettings{Root: "default"}
	_, err := c.loadInto(t, &got)

	return got, err
}

func (c loadCase) loadInto(t *testing.T, into any) (Loader, error) {
	t.Helper()

	path := t.TempDir() + "/keel.yaml"
	must.NoError(t, os.WriteFile(path, []byte(c.file), 0o600))
	t.Setenv("KEEL_CONFIG", path)

	if name, value, ok := strings.Cut(c.env, "="); ok {
		t.Setenv("KEEL_APPLY_"+name, value)
	}

	cmd := &cobra.Command{Use: "apply", Annotations: map[string]string{AnnotationSection: "apply"}}
	cmd.Flags().String("config", "", "")
	new(cobra.Command).AddCommand(cmd)

	settings := SettingsOf("apply", into)
	AddFlags(cmd, settings)
	must.NoError(t, cmd.ParseFlags(strings.Fields(c.flags)))

	loader := Loader{Log: slog.New(slog.DiscardHandler)}
	err := loader.Load(t.Context(), cmd, "apply", settings)

	return loader, err
}

func TestLoad_prefersTheNearestSource(t *testing.T) {
	for _, c := range []loadCase{
		{want: "default"},
		{file: "apply: {root: file}", want: "file"},
		{file: "apply: {root: file}", env: "ROOT=env", want: "env"},
		{file: "apply: {root: file}", env: "ROOT=env", flags: "--root=flag", want: "flag"},
	} {
		t.Run(c.want, func(t *testing.T) {
			if got, err := c.load(t); err != nil || got.Root != c.want {
				t.Errorf("root = %q, %v", got.Root, err)
			}
		})
	}
}

// A mistake that is ignored could turn a dry run into a real one, or change another machine.
func TestLoad_refusesMistakes(t *testing.T) {
	for _, c := range []loadCase{
		{file: "apply: {dryrun: true}", want: "unknown key"},
		{file: "apply: {dry-run: sure}", want: "true or false"},
		{file: "apply: {dry-run: true, dry-run: false}", want: "settings file"},
		{file: "apply: dry-run", want: "mapping of settings"},
		{file: "[apply]", want: "mapping of sections"},
		{file: "apply: {root: [a]}", want: "must be a string"},
		{env: "DRYRUN=true", want: "no such setting"},
		{flags: "--mode=audti", want: "must be one of"},
		{flags: "--root=-", want: "standard input"},
		{flags: "--root=a --server=b", want: "cannot be used together"},
		{flags: "--config=missing.yaml", want: "missing.yaml"},
	} {
		t.Run(c.want, func(t *testing.T) {
			if _, err := c.load(t); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("Load = %v", err)
			}
		})
	}
}

func TestLoad_findsBindings(t *testing.T) {
	type settings struct {
		Root   string `flag:"root" binding:"setting"`
		Within string `flag:"within" binding:"flag" off:"0"`
		Color  string `flag:"color"`
	}

	for _, c := range []loadCase{
		{flags: "--root=/mnt --within=5m --color=red", want: "[{root --root} {within --within}]"},
		{flags: "--root=/ --within=0", want: "[]"},
		{env: "ROOT=/mnt", want: "[{root environment variable KEEL_APPLY_ROOT}]"},
		{env: "WITHIN=5m", want: "[]"},
	} {
		t.Run(c.flags+c.env, func(t *testing.T) {
			loader, err := c.loadInto(t, &settings{Root: "/"})
			if got := fmt.Sprint(loader.Bindings); err != nil || got != c.want {
				t.Errorf("got %s, %v, want %s", got, err, c.want)
			}
		})
	}
}
