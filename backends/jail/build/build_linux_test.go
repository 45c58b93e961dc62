package build

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/must"
)

// What the builders do with their commands is tested in test/jails.

func TestCheckConfined(t *testing.T) {
	for text, want := range map[string]string{
		"# syntax=docker/dockerfile:1\nFROM a\nRUN --mount=type=cache,target=/a --network=none b": "",
		"ADD --chown=a:b --chmod=$MODE a.tar $HOME/":                                              "",
		"# ADD http://127.0.0.1/ /\nRUN curl http://example.com --network=host":                   "",
		"# The syntax: is as usual\nFROM a":                                                       "",

		"RUN --network=host a":                              "RUN --network=host",
		"run --mount=a \\\n  # why\n  --net\\\nwork=host a": "RUN --network=host",
		`RUN --"network"=$NETWORK a`:                        "RUN --network=$NETWORK",
		"ONBUILD RUN --security=insecure a":                 "RUN --security",
		"ADD http://127.0.0.1:2379/keys /":                  "ADD",
		"ADD --chown=a $URL /":                              "ADD",
		`ADD ["http://127.0.0.1/","/"]`:                     "ADD",
		"# syntax = example.com/frontend\nFROM a":           "frontend",
		`{"syntax": "docker/dockerfile-evil"}`:              "frontend",
	} {
		err := (&Spec{Context: "/srv/shop", Text: text}).CheckConfined()
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}

	for want, spec := range map[string]Spec{
		"network host":     {Context: "/a", Network: "host"},
		"SSH":              {Context: "/a", SSH: []string{"default"}},
		"a remote context": {Context: "https://example.com/a.git"},
		"remote context b": {Context: "/a", Contexts: map[string]string{"b": "oci-layout:///root/image"}},
		"ends in .in":      {Context: "/a", Dockerfile: "/a/Dockerfile.in"},
		"frontend":         {Context: "/a", Args: map[string]string{"BUILDKIT_SYNTAX": "a"}},
	} {
		if err := spec.CheckConfined(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestSpec_MayAffect(t *testing.T) {
	base := &Spec{Tags: []string{"registry.example.com:5000/shop-base:1"}, Text: "FROM debian"}

	for _, tt := range []struct {
		spec Spec
		want bool
	}{
		{Spec{Text: "# not shop-base\nFROM --platform=$BUILDPLATFORM node:${VERSION}\nRUN echo $HOME"}, false},
		{Spec{Text: "FROM registry.example.com:5000/shop-base:1"}, true},
		{Spec{Text: "FROM a\nCOPY --from=shop-base / /"}, true},
		{Spec{Text: "FROM base", Bases: map[string]string{"base": base.Tags[0]}}, true},
		{Spec{Text: "FROM a", Args: map[string]string{"IMAGE": base.Tags[0]}}, true},
		{Spec{Text: "FROM ${PROJECT}-base"}, true},
		{Spec{Text: "FROM --platform=linux registry.example.com:5000/shop-$PART"}, true},
		{Spec{Text: "FROM a", Tags: base.Tags}, true},
		{Spec{Context: "https://example.com/a.git"}, true},
	} {
		if got := tt.spec.MayAffect(base); got != tt.want || base.MayAffect(&tt.spec) != got {
			t.Errorf("%+v: got %t", tt.spec, got)
		}
	}
}

func TestSpec_keepsSecretsOutOfTheCommandLine(t *testing.T) {
	args := map[string]string{"NPM_TOKEN": "hunter2", "VERSION": "1", "LD_PRELOAD": "/a.so", "GCONV_PATH": "/a"}

	for isConfined, want := range map[bool]string{
		false: "[GCONV_PATH=/a NPM_TOKEN=hunter2 VERSION=1]",
		true:  "[NPM_TOKEN=hunter2]",
	} {
		var cmd command.Cmd

		spec := Spec{Context: "--help", Args: args, Secrets: map[string]string{"key": "hunter3"}, IsConfined: isConfined}
		release := must.Get(spec.addTo(&cmd))

		line := strings.Join(cmd.Argv, " ")
		if fmt.Sprint(cmd.Env) != want || strings.Contains(line, "hunter") || !strings.HasSuffix(line, " -- --help") {
			t.Errorf("got %s with %s", line, cmd.Env)
		}

		_, file, _ := strings.Cut(cmd.Argv[len(cmd.Argv)-3], "src=")
		if content, err := os.ReadFile(file); string(content) != "hunter3" {
			t.Errorf("the secret is %q, %v", content, err)
		}

		release()
	}
}

// A machine has some programs, which all print the same text.
type machine struct {
	command.Attacher

	programs []string
	output   string
	ran      *[]string
}

func (m machine) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	if !slices.Contains(m.programs, c.Argv[0]) {
		return nil, fs.ErrNotExist
	}

	if m.ran != nil {
		*m.ran = append(*m.ran, c.Argv[len(c.Argv)-1])
	}

	return []byte(m.output), nil
}

func TestFindBuilder_namesWhatIsMissing(t *testing.T) {
	for want, installed := range map[string]machine{
		"install the packages buildah and slirp4netns; Docker would do too, but docker is not installed": {},

		"no daemon on this machine": {programs: []string{"docker"}, output: "ssh://build.example.com"},
		"cannot be reached":         {programs: []string{"docker"}, output: "unix://" + t.TempDir() + "/gone"},
	} {
		if _, err := (&workspace{runner: installed}).findBuilder(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestBuildah_explainsWhatItsVersionLacks(t *testing.T) {
	for _, tt := range []struct {
		version string
		text    string
		want    string
	}{
		{"1.28.2", "FROM a\nRUN <<EOF\ntrue\nEOF\n", "buildah 1.28.2 lacks here-documents"},
		{"1.39.3", "FROM a\nRUN <<EOF\ntrue\nEOF\n", ""},
		{"1.39.3", "FROM a\nCOPY --from=b \\\n  --link a b\n", "buildah 1.39.3 lacks COPY --link"},
		{"1.28.2", "FROM a\nRUN cp --link a b\n", ""},
		{"2.0.0", "FROM a\nCOPY --link a b\n", ""},
	} {
		installed := machine{programs: []string{"buildah"}, output: "buildah version " + tt.version + " (image-spec 1.1.0)"}
		found := must.Get((&workspace{runner: installed}).findBuilder(t.Context()))

		if got, _, _ := strings.Cut(found.explain(t.Context(), &Spec{Text: tt.text}), ":"); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestWithDockerHub(t *testing.T) {
	const (
		search = `unqualified-search-registries = ["docker.io"]` + "\n"
		mirror = "\n[[registry]]\nlocation = \"mirror.example.com\"\n"
		old    = "[registries.search]\nregistries = []\n"
	)

	for registries, want := range map[string]string{
		"": search,
		"unqualified-search-registries = [\n  \"quay.io\",\n]" + mirror: search + mirror,
		old: old,
	} {
		if got := string(withDockerHub([]byte(registries))); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestBuildah_emptiesOnlyACacheThatIsTooLarge(t *testing.T) {
	var ran []string

	dir := t.TempDir()
	b := buildah{workspace: &workspace{Options: Options{Dir: dir, Out: io.Discard}, runner: machine{programs: []string{"buildah"}, ran: &ran}}}

	must.NoError(t, b.tidy(t.Context(), false))

	if free, _, _ := spaceOf(dir); free > 2*reserve && len(ran) > 1 {
		t.Errorf("a small cache was emptied with %s", ran)
	}

	ran = nil

	must.NoError(t, os.WriteFile(dir+"/sparse", nil, 0o600))
	must.NoError(t, os.Truncate(dir+"/sparse", maxCache+1))
	must.NoError(t, b.tidy(t.Context(), true))

	// The last words of rm --all, rmi --prune and prune --all --force.
	if got := fmt.Sprint(ran); got != "[--all --prune --force]" {
		t.Errorf("got %s", got)
	}
}
