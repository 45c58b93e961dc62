package running

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

// An outdatedHost answers for a host on which one service uses a replaced library.
type outdatedHost struct {
	unit       string
	properties string // of unit, in addition to some defaults
	caller     string // the service from which Keel was started
	isListed   bool   // needrestart.conf spares unit
	failsTest  bool   // its program rejects the configuration

	restarted []string
}

func (o *outdatedHost) Run(_ context.Context, cmd command.Cmd) ([]byte, error) {
	switch argv := cmd.Argv; {
	case slices.Contains(argv, findOutdated):
		return []byte("0::/system.slice/" + o.unit + "\n"), nil
	case slices.Contains(argv, findCallers):
		return []byte("0::/system.slice/" + o.caller + "\n"), nil
	case slices.Contains(argv, askNeedrestart) && o.isListed:
		return []byte(o.unit + "\n"), nil
	case argv[0] == "sh" && o.failsTest:
		return nil, &command.ExitError{Cmd: cmd, Code: 1, Stderr: "unknown directive"}
	case argv[0] == "needrestart":
		return nil, errors.New("not installed")
	case argv[1] == "try-restart":
		o.restarted = argv[3:]
	case argv[1] == "show":
		const defaults = " LoadState=loaded ActiveState=active Type=simple InvocationID=old "

		units := "Id=-.slice  Id=docker.service" + defaults + " Id=" + o.unit + defaults + o.properties

		return []byte(strings.ReplaceAll(units, " ", "\n")), nil
	}

	return nil, nil
}

func TestRestartOutdated(t *testing.T) {
	const (
		restarted = "restarted"
		spared    = "spared"
		ignored   = "ignored"
	)

	for name, tt := range map[string]struct {
		outdatedHost

		isSpared      bool // by the baseline
		isNew         bool // it did not run before the change
		isSkipped     bool
		onlyRestarted bool
		want          string
	}{
		"an ordinary service":         {outdatedHost: outdatedHost{unit: "nginx.service"}, want: restarted},
		"sshd, which called Keel":     {outdatedHost: outdatedHost{unit: "ssh.service", caller: "ssh.service"}, want: restarted},
		"another caller":              {outdatedHost: outdatedHost{unit: "ci.service", caller: "ci.service"}, want: spared},
		"sessions":                    {outdatedHost: outdatedHost{unit: "dbus.service"}, want: spared},
		"the network":                 {outdatedHost: outdatedHost{unit: "NetworkManager.service"}, want: spared},
		"guests":                      {outdatedHost: outdatedHost{unit: "libvirtd.service"}, want: spared},
		"a container runtime":         {outdatedHost: outdatedHost{unit: "containerd.service"}, want: spared},
		"the kubelet":                 {outdatedHost: outdatedHost{unit: "kubelet.service"}, want: spared},
		"Keel's agent":                {outdatedHost: outdatedHost{unit: "keel-node-agent.service"}, want: spared},
		"a oneshot":                   {outdatedHost: outdatedHost{unit: "a.service", properties: "Type=oneshot"}, want: spared},
		"refuses a stop":              {outdatedHost: outdatedHost{unit: "a.service", properties: "RefuseManualStop=yes"}, want: spared},
		"required by a spared unit":   {outdatedHost: outdatedHost{unit: "a.service", properties: "RequiredBy=docker.service"}, want: spared},
		"listed in needrestart.conf":  {outdatedHost: outdatedHost{unit: "a.service", isListed: true}, want: spared},
		"fails its own test":          {outdatedHost: outdatedHost{unit: "nginx.service", failsTest: true}, want: spared},
		"excluded, or in noRestart":   {outdatedHost: outdatedHost{unit: "a.service"}, isSpared: true, want: spared},
		"stopped since":               {outdatedHost: outdatedHost{unit: "a.service", properties: "ActiveState=inactive"}, want: ignored},
		"started since":               {outdatedHost: outdatedHost{unit: "a.service"}, isNew: true, want: ignored},
		"left to the caller":          {outdatedHost: outdatedHost{unit: "a.service"}, isSkipped: true, want: ignored},
		"an undo without a restart":   {outdatedHost: outdatedHost{unit: "a.service"}, onlyRestarted: true, want: ignored},
		"an undo following a restart": {outdatedHost: outdatedHost{unit: "a.service", properties: "InvocationID=new"}, onlyRestarted: true, want: restarted},
	} {
		files := hosttest.New(t)
		files.Write("/etc/needrestart/needrestart.conf", "")

		before := &host.Baseline{Services: []host.Service{{Unit: "docker.service", InvocationID: "old"}}}
		if !tt.isNew {
			before.Services = append(before.Services, host.Service{Unit: tt.unit, InvocationID: "old", Spared: tt.isSpared})
		}

		h := Host{Run: &tt.outdatedHost, Files: &files.Tree.View}
		scope := Scope{Skip: func(string) bool { return tt.isSkipped }, OnlyRestarted: tt.onlyRestarted}

		want := map[string]Restarts{restarted: {Restarted: []string{tt.unit}}, spared: {Spared: []string{tt.unit}}}[tt.want]

		got, err := h.RestartOutdated(t.Context(), before, scope)
		if diff := cmp.Diff(want, got); diff != "" || err != nil || !slices.Equal(tt.restarted, want.Restarted) {
			t.Errorf("%s: systemctl restarted %q, the error is %v, and the result differs (-want +got):\n%s", name, tt.restarted, err, diff)
		}
	}
}
