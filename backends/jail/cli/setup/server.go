package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/agent"
	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// The sections of the settings file. Each section configures the systemd unit keel-SECTION.
const (
	agentSection        = "jail-agent"
	controlPlaneSection = "controlplane"
)

const settingsPath = "/etc/keel/keel.yaml"

// A server is the host that a command sets up.
type server struct {
	env      plugin.Env
	settings *settingsFile
}

func openServer(env plugin.Env) (*server, error) {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return nil, errors.New("this command needs Linux with systemd: " +
			"on other systems, start keel controlplane and keel jail-agent yourself")
	}

	if env.UID != 0 {
		return nil, &report.ExitError{Code: report.ExitNeedsRoot, Err: errors.New("setting up a server requires root")}
	}

	// The services always read this file, even if --config names another one for this command.
	settings, err := readSettings(settingsPath)

	return &server{env: env, settings: settings}, err
}

func (s *server) printf(format string, args ...any) {
	_, _ = fmt.Fprintf(s.env.Out, format, args...) // Env.Out records the error
}

func (s *server) agentDir() string {
	return cmp.Or(s.settings.text(agentSection, "state-dir"), agent.DefaultStateDir)
}

func (s *server) controlPlaneDir() string {
	return cmp.Or(s.settings.text(controlPlaneSection, "state-dir"), controlplane.DefaultStateDir)
}

func (s *server) operatorFile() string {
	return filepath.Join(s.controlPlaneDir(), controlplane.OperatorFile)
}

func systemctl(ctx context.Context, verb, section string) error {
	_, err := command.Exec{}.Run(ctx, command.Cmd{Argv: []string{"systemctl", verb, "keel-" + section + ".service"}})

	return err
}

func checkUnit(ctx context.Context, section string) error {
	if err := systemctl(ctx, "cat", section); err != nil {
		return fmt.Errorf("%w: install the Keel package, which contains the systemd unit", err)
	}

	return nil
}

// start enables and restarts the daemon that belongs to a section of the configuration file. It then waits up to a
// minute for the given check to succeed.
func start(ctx context.Context, section string, works func() error) error {
	for _, verb := range []string{"enable", "restart"} {
		if err := systemctl(ctx, verb, section); err != nil {
			return err
		}
	}

	var problem error

	err := wait.Poll{Interval: 200 * time.Millisecond, Timeout: time.Minute}.Until(ctx, func() (bool, error) {
		problem = works()
		return problem == nil, nil
	})
	if err != nil {
		return fmt.Errorf("keel-%s does not work: %w: see journalctl -u keel-%[1]s", section, cmp.Or(problem, err))
	}

	return nil
}

// call sends a request to the control plane on this host. It connects to the listen address, because the control
// plane's DNS name may still point to another server.
func (s *server) call(ctx context.Context, port, pattern string, body, into any) error {
	operator, err := clusterclient.Load(s.operatorFile())
	if err != nil {
		return err
	}

	operator.Servers = []string{s.listenAddress(port)}

	client := clusterclient.New(operator, s.operatorFile(), jailapi.ResponseTimeout)
	defer client.Close()

	return client.Call(ctx, pattern, "", body, into)
}

func (s *server) listenAddress(port string) string {
	return cmp.Or(s.settings.text(controlPlaneSection, "addr"), ":"+port)
}

func (s *server) startControlPlane(ctx context.Context, port string) error {
	return start(ctx, controlPlaneSection, func() error { return s.call(ctx, port, jailapi.GetNodes, nil, new(any)) })
}

func makePrivateDir(path string) error {
	root, err := host.OpenTree("/")
	if err != nil {
		return err
	}

	_, err = root.Own().Mkdir(path, 0o700)

	return errors.Join(err, root.Close())
}
