package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli/compose"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// ComposeFlags returns the short flags that precede the subcommand of keel compose, with their long names.
// After it they mean something else, as in keel compose -f prod.yaml logs -f.
func ComposeFlags() map[string]string {
	return map[string]string{"f": "file", "p": "project-name"}
}

// ProjectSettings are the flags that select a Compose application, such as --file and --project-name. All subcommands
// of keel compose have them.
type ProjectSettings struct {
	Client
	Files       []string `flag:"file" usage:"Compose file, or -f before the subcommand; later ones override earlier ones"`
	Name        string   `flag:"project-name" usage:"name of the application, or -p before the subcommand; default: that in the file, or of its directory"`
	Directory   string   `flag:"project-directory" usage:"directory that paths are relative to; default: that of the first file"`
	EnvFiles    []string `flag:"env-file" usage:"file with variables; default: .env"`
	Profiles    []string `flag:"profile" usage:"also use the services with this profile"`
	AllowFiles  []string `flag:"allow-file" env:"KEEL_ALLOW_FILE" usage:"file or directory outside the project that secrets, configs and variables may come from"`
	Grace       int      `flag:"timeout" short:"t" for:"compose-up|compose-down|compose-stop|compose-restart" usage:"seconds before a service is killed; -1 means its stop_grace_period"`
	WaitTimeout int      `flag:"wait-timeout" for:"compose-up|compose-down|compose-rollback|compose-run|compose-start|compose-stop|compose-restart" usage:"seconds to wait for the services; 0 means no limit"`

	NoColor bool `flag:"no-color" for:"compose-up|compose-logs" usage:"print no colours"`

	purpose  compose.Purpose
	restrict string // the setting of this host's agent; see askAgent
}

// askAgent learns the policy of this host's agent, unless the application runs in a cluster. The agent may have it
// from a flag or a variable, so its configuration file would not tell.
func (s *ProjectSettings) askAgent(ctx context.Context) error {
	if s.Context != "" {
		return nil
	}

	host, err := fetch[jailapi.Host](ctx, &Client{Socket: s.Socket}, jailapi.GetHost, "", nil)
	s.restrict = host.Restrict

	return err
}

func isUnreachable(err error) bool {
	exit, isExit := errors.AsType[*report.ExitError](err)

	return isExit && exit.Code == report.ExitUnreachable
}

// target returns where the application runs.
func (s *ProjectSettings) target() compose.Target {
	if s.Context == "" {
		return compose.Host
	}

	return compose.Cluster
}

// trustsPaths reports whether the application may read the files that it names outside its project. Without a known
// policy, it may not.
func (s *ProjectSettings) trustsPaths() bool {
	isUnrestricted := s.restrict == permission.RestrictCluster || s.restrict == permission.RestrictNone

	return s.purpose != compose.ToConvert || isUnrestricted
}

func projectSettings() ProjectSettings {
	s := defaultClient()

	return ProjectSettings{Client: s, Grace: -1, WaitTimeout: int(s.Timeout.Seconds())}
}

// composeCommand completes a subcommand of keel compose.
func composeCommand[S any](
	command plugin.Command, defaults S, run func(*S, context.Context, plugin.Env) error,
) plugin.Command {
	command.Name = "compose " + command.Name
	command.Settings = func() any { return new(defaults) }
	command.Run = func(ctx context.Context, env plugin.Env, s any) error { return run(s.(*S), ctx, env) }

	return command
}

// A project is an application during one command.
type project struct {
	*ProjectSettings

	env     plugin.Env
	results *report.Results
	name    string
	file    *types.Project // nil if the application was found by its name alone
}

// open reads the Compose file, and activates the profiles of the named services.
func (s *ProjectSettings) open(ctx context.Context, env plugin.Env, services []string) (*project, error) {
	file, warnings, err := compose.Load(ctx, compose.Source{
		Files:       s.Files,
		Name:        s.Name,
		Directory:   s.Directory,
		EnvFiles:    s.EnvFiles,
		Profiles:    s.Profiles,
		Services:    services,
		AllowFiles:  s.AllowFiles,
		Purpose:     s.purpose,
		TrustsPaths: s.trustsPaths(),
		Environ:     os.Environ(),
	})

	for _, warning := range warnings {
		warn(env, warning.Error())
	}

	if err != nil {
		return nil, report.Invalid(err)
	}

	p := s.named(env, file.Name)
	p.file = file

	return p, nil
}

// openWithFiles is open for a command that converts the services.
func (s *ProjectSettings) openWithFiles(ctx context.Context, env plugin.Env, services []string) (*project, error) {
	if err := s.askAgent(ctx); err != nil {
		return nil, err
	}

	s.purpose = compose.ToConvert

	return s.open(ctx, env, services)
}

// find is open for a command that only needs what is deployed. As in Compose, a name without a file is enough.
func (s *ProjectSettings) find(ctx context.Context, env plugin.Env, services []string) (*project, error) {
	if s.Name != "" && len(s.Files) == 0 {
		return s.named(env, s.Name), nil
	}

	p, err := s.open(ctx, env, services)
	if name := os.Getenv("COMPOSE_PROJECT_NAME"); name != "" && errors.Is(err, compose.ErrNoFile) {
		return s.named(env, name), nil
	}

	// A jail that damages its files must not be able to keep itself running.
	if errors.As(err, new(compose.Finding)) {
		return nil, report.Invalid(fmt.Errorf("%w; to go on without the files, name the application with -p and omit -f", err))
	}

	return p, err
}

func (s *ProjectSettings) named(env plugin.Env, name string) *project {
	s.Timeout = time.Duration(s.WaitTimeout) * time.Second

	switch {
	case s.Grace < 0:
	case s.Context != "":
		warn(env, "--timeout is ignored in a cluster: each service gets its stop_grace_period")
	default:
		s.grace = fmt.Sprintf("%ds", s.Grace)
		s.query = "?" + jailapi.Grace + "=" + s.grace
	}

	if s.NoColor {
		_ = os.Setenv("NO_COLOR", "1") // the name is valid
	}

	env.Settings = &s.Client
	env.Note = func(target, sentence string) { warn(env, target+": "+sentence) }

	return &project{ProjectSettings: s, env: env, name: name, results: &report.Results{Out: env.Out}}
}

func (p *project) isCluster() bool { return p.Context != "" }

// isSet reports whether a variable such as COMPOSE_REMOVE_ORPHANS is true, in the environment or in .env.
func (p *project) isSet(variable string) bool {
	text := os.Getenv(variable)
	if p.file != nil {
		text = p.file.Environment[variable]
	}

	value, _ := strconv.ParseBool(text)

	return value
}

// convert returns the documents of all active services. It needs openWithFiles.
func (p *project) convert(target compose.Target) (application.Objects, error) {
	result, err := compose.Convert(p.file, target)
	for _, warning := range result.Warnings {
		warn(p.env, warning.Error())
	}

	return result.Objects(), report.Invalid(err)
}

// deployed returns the application's Jails and Services. Without a file, they must include the named services.
func (p *project) deployed(ctx context.Context, services []string) (application.Objects, error) {
	all, err := p.workloads(ctx)
	if err != nil {
		return nil, err
	}

	members, err := all.Members(p.name)
	if err != nil {
		return nil, err
	}

	if p.file == nil {
		err = p.checkDeployed(members, services)
	}

	return members, err
}

func (p *project) checkDeployed(members application.Objects, services []string) error {
	for _, name := range services {
		if len(members.OfComponents(name)) == 0 {
			return p.notDeployed(name)
		}
	}

	return nil
}

func (p *project) notDeployed(service string) error {
	return exitErrorOf(jailapi.NotFound,
		fmt.Sprintf("application %s has no jail for service %s: run keel compose up", p.name, service))
}

// selected returns the members that belong to the named services, or else to the active ones.
func (p *project) selected(members application.Objects, services []string) application.Objects {
	members = members.Where(func(o application.Object) bool { return !o.IsOneOff() })

	switch {
	case len(services) > 0:
		return members.OfComponents(services...)
	case p.file != nil:
		return members.OfComponents(p.file.ServiceNames()...)
	default:
		return members
	}
}

// replicas returns the jail of a service with a number from 1. For 0 it returns all, beginning with one that runs.
func (p *project) replicas(ctx context.Context, service string, number int) ([]jailapi.JailStatus, error) {
	members, err := p.deployed(ctx, []string{service})
	if err != nil {
		return nil, err
	}

	jails := p.selected(members, []string{service}).Jails()
	slices.SortStableFunc(jails, func(a, b jailapi.JailStatus) int { return len(a.Name) - len(b.Name) })

	switch {
	case max(1, number) > len(jails):
		return nil, p.notDeployed(service)
	case number > 0:
		return jails[number-1 : number], nil
	}

	running := max(0, slices.IndexFunc(jails, func(jail jailapi.JailStatus) bool { return jail.Running }))

	return slices.Concat(jails[running:], jails[:running]), nil
}

func (p *project) warnOfOrphans(orphans application.Objects) {
	if len(orphans) > 0 && !p.isSet("COMPOSE_IGNORE_ORPHANS") {
		warn(p.env, "these orphans belong to no service of the file: "+strings.Join(orphans.IDs(), ", ")+
			": remove them with --remove-orphans")
	}
}

// outcome returns the exit code of the results, which are printed already.
func (p *project) outcome(ctx context.Context) error {
	if code := p.results.Code(); code != 0 && ctx.Err() == nil {
		return &report.ExitError{Code: code}
	}

	return ctx.Err()
}
