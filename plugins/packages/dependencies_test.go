package packages

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

// metapackageHost answers the queries of apt and dpkg after Keel has installed the package "meta". Each package whose
// name ends in "server" has a service.
type metapackageHost struct {
	freed    string // the packages that nothing needs once meta is removed
	unneeded string // the packages that nothing needs now
	needed   string // the dependencies of meta that other packages need too
	failing  string // the program that fails
}

// linesFor repeats a line for each of the names, which are separated by spaces. NAME stands for the name.
func linesFor(line, names string) (out []byte) {
	for name := range strings.FieldsSeq(names) {
		out = append(out, strings.ReplaceAll(line, "NAME", name)...)
	}

	return out
}

const installedRow = "NAME\tamd64\tii \t1\n"

func (h metapackageHost) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	switch {
	case c.Argv[0] == h.failing:
		return nil, &command.ExitError{Code: 1}
	case c.Argv[1] == "-W":
		return linesFor(installedRow, "dpkg old-server later-server meta "+h.freed+" "+h.needed), nil
	case c.Argv[1] == "depends":
		return linesFor("NAME\n  Depends: something\n", "meta "+h.freed+" "+h.needed), nil
	case slices.Contains(c.Argv, "openssh-server+"):
		return linesFor("Remv NAME [1]\n", "meta "+strings.ReplaceAll(h.freed, "openssh-server", "")), nil
	case c.Argv[1] == "-L":
		servers := slices.DeleteFunc(slices.Clone(c.Argv), func(name string) bool { return !strings.HasSuffix(name, "server") })
		return linesFor("/lib/systemd/system/NAME.service\n", strings.Join(servers, " ")), nil
	case slices.Contains(c.Argv, "meta"):
		return linesFor("Remv NAME [1]\n", "meta "+h.freed+" "+h.unneeded), nil
	default:
		return linesFor("Remv NAME [1]\n", h.unneeded), nil
	}
}

// request stores the baseline of meta, in which only the configuration files of the package "server" were present.
func (h metapackageHost) request(t *testing.T) handler.Request {
	j := job{call: contract.Call(t, t.TempDir(), h, nil), found: make([]packageState, 1)}
	j.Tool = apt{}
	j.found[0].pin.name = "meta"
	j.found[0].All = string(linesFor(installedRow, "dpkg old-server")) + "server\tamd64\trc \t1\n"

	must.NoError(t, j.saveBaselines(t.Context()))

	return j.call.Request
}

func TestServiceDependencies(t *testing.T) {
	for name, tt := range map[string]struct {
		host    metapackageHost
		want    string
		wantErr bool
	}{
		"a service":        {host: metapackageHost{freed: "server library"}, want: "server library"},
		"no service":       {host: metapackageHost{freed: "library"}},
		"installed before": {host: metapackageHost{freed: "old-server"}},
		"unrelated":        {host: metapackageHost{unneeded: "server"}},
		"sshd":             {host: metapackageHost{freed: "server openssh-server"}, want: "server"},
		"meta is needed":   {host: metapackageHost{freed: "server", failing: "dpkg"}},
		"apt fails":        {host: metapackageHost{freed: "server", failing: "apt-get"}, wantErr: true},
	} {
		got, err := serviceDependencies(t.Context(), tt.host.request(t), []string{"meta"})
		if strings.Join(got, " ") != tt.want || (err != nil) != tt.wantErr {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestServiceDependencies_unreadableBaselineIsNotAbsent(t *testing.T) {
	root := t.TempDir()
	contract.Files(baselineFile("meta"), "{")(t, root)

	c := contract.Call(t, root, metapackageHost{}, nil)
	if got, err := serviceDependencies(t.Context(), c.Request, []string{"meta"}); err == nil {
		t.Errorf("got %q", got)
	}
}

func TestRestore_removesTheServiceOfAMetapackage(t *testing.T) {
	root := t.TempDir()
	contract.Files(fakeDatabase, "meta 1-1\nserver 1-1\n", baselineFile("meta"), `{"formatVersion":1,"installed":[]}`)(t, root)

	run := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "fake" {
			return newFakeMachine(root).Run(ctx, c)
		}

		return metapackageHost{freed: "server"}.Run(ctx, c)
	})

	c := contract.Call(t, root, run, nil)
	must.NoError(t, withFake().Restore(t.Context(), c, []handler.ObjectState{{"name": "meta", "ensure": "absent", "manager": "fake"}}))

	if left, err := c.Files.Read(fakeDatabase, 100); err != nil || len(left) > 0 {
		t.Errorf("still installed: %q, %v", left, err)
	}
}

func TestNewServices_omitsUnrelatedServicesAndSSH(t *testing.T) {
	var lister handler.ServiceLister = Handler{}

	req := metapackageHost{freed: "server library openssh-server"}.request(t)

	got, err := lister.NewServices(t.Context(), req, []handler.ObjectState{{"name": "meta", "ensure": "absent"}})
	if err != nil || !slices.Equal(got, []string{"server.service"}) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestPreviewPrune_keepsAMetapackageWhoseServiceWouldRemain(t *testing.T) {
	for host, want := range map[metapackageHost]bool{
		{freed: "server", needed: "library"}:  false,
		{needed: "old-server openssh-server"}: false,
		{needed: "server"}:                    true,
		{freed: "server openssh-server"}:      false,
	} {
		states := []handler.ObjectState{{"name": "meta", "ensure": "absent", "manager": "apt"}}

		_, err := with(map[string]Manager{"apt": {Tool: apt{}}}).PreviewPrune(t.Context(), host.request(t), states)
		if _, isKept := errors.AsType[*handler.KeptError](err); isKept != want || (err != nil) != want {
			t.Errorf("%+v: got %v", host, err)
		}
	}
}

func TestStopRemoved_stopsAServiceWithoutAFile(t *testing.T) {
	root := t.TempDir()
	contract.Files("run/systemd/system/.keep", "")(t, root)

	systemd := contract.Systemd{Dir: t.TempDir()}
	systemd.Add(t, "server.service", contract.SystemdUnit{Type: "simple"})
	systemd.Change(t, func(s *contract.SystemdState) {
		s.Units["server.service"].Shows = map[string]string{"LoadState": "not-found"}
	})

	must.NoError(t, stopRemoved(t.Context(), contract.Call(t, root, systemd, nil), []string{"server.service"}))

	if log := systemd.Log(t); !slices.Contains(log, "stop server.service") {
		t.Errorf("ran %q", log)
	}
}
