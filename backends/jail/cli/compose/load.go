package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/pkg/kvfile"
	"github.com/sirupsen/logrus"

	_ "github.com/tlspu/keel/backends/jail/cli/compose/precompile" // speeds up the first Load
	"github.com/tlspu/keel/core/wait"
)

// A Source says where an application is, as the options of docker compose do.
type Source struct {
	Files    []string // later ones override earlier ones; none: those of the working directory
	Name     string   // empty: that of the file, or of its directory
	EnvFiles []string // none: .env beside the first file
	Profiles []string
	Services []string // must exist; their profiles become active
	Environ  []string // KEY=VALUE; these override EnvFiles

	Directory string // of the project; empty: that of the first file

	// ReadFiles is necessary for [Convert]. The files that the active services get must then lie in the project's
	// directory, or at or below one of AllowFiles.
	ReadFiles  bool
	AllowFiles []string
	// TrustsPaths also accepts the files outside the project that the Compose file names, without a doubtful symlink.
	TrustsPaths bool
}

// ErrNoFile means that no Compose file was named or found.
var ErrNoFile = errors.New("there is no compose.yaml in this directory or above it: name the Compose file with -f")

// Load reads an application. It returns the library's warnings, such as for a variable that is not
// set, and is therefore not safe for concurrent use.
func Load(ctx context.Context, source Source) (*types.Project, []Finding, error) {
	attempts := 10

	// A pipe can be read only once.
	if slices.ContainsFunc(slices.Concat(source.Files, source.EnvFiles), isStream) {
		attempts = 1
		_ = wait.Sleep(ctx, 2*clockTick) // the library checks ctx
	}

	for {
		project, warnings, err := source.loadOnce(ctx)

		attempts--
		if !errors.Is(err, errUnsettled) || attempts == 0 || wait.Sleep(ctx, clockTick) != nil {
			return project, warnings, err
		}
	}
}

func isStream(file string) bool {
	info, err := os.Stat(file)

	return err != nil || !info.Mode().IsRegular()
}

func (s Source) loadOnce(ctx context.Context) (*types.Project, []Finding, error) {
	read := &reading{began: fileClock()}

	project, warnings, err := s.parse(ctx, read)
	if err != nil || !s.ReadFiles {
		return project, warnings, err
	}

	if err := read.readFiles(project, s); err != nil {
		return nil, warnings, err
	}

	return project, warnings, read.checkSettled(project.WorkingDir)
}

func (s Source) parse(ctx context.Context, read *reading) (*types.Project, []Finding, error) {
	var logged logCollector

	// The library only has the process's logger.
	logger := logrus.StandardLogger()

	hooks := logger.ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {&logged}})
	defer logger.ReplaceHooks(hooks)
	defer logger.SetOutput(logger.Out)

	logger.SetOutput(io.Discard)
	dotenv.RegisterFormat("raw", parseRawEnv)

	options, err := s.discover(read)
	if err != nil {
		return nil, logged.warnings, withoutValue(err)
	}

	if len(options.ConfigPaths) == 0 {
		return nil, nil, ErrNoFile
	}

	project, err := s.loadProject(ctx, options)
	if err != nil {
		return nil, logged.warnings, withoutValue(err)
	}

	for _, name := range s.Services {
		if _, exists := project.AllServices()[name]; !exists {
			return nil, logged.warnings, fmt.Errorf("the Compose file has no service %q", name)
		}
	}

	project, err = withServices(project, s.Services)

	return project, logged.warnings, err
}

// parseRawEnv reads an env file as docker run --env-file does: without quotes, escapes or variables.
func parseRawEnv(r io.Reader, file string, variables map[string]string, lookup func(string) (string, bool)) error {
	lines, err := kvfile.ParseFromReader(r, lookup)
	if err != nil { // it quotes the line
		return fmt.Errorf("%s: each line must be NAME=VALUE, in UTF-8", file)
	}

	maps.Copy(variables, types.NewMapping(lines))

	return nil
}

// withServices activates the profiles of services. Unlike the library, it keeps the names of their env files.
func withServices(project *types.Project, names []string) (*types.Project, error) {
	enabled, err := project.WithServicesEnabled(names...)
	if err != nil {
		return nil, withoutValue(err)
	}

	original := project.AllServices()

	for name, service := range enabled.Services {
		service.EnvFiles = original[name].EnvFiles
		enabled.Services[name] = service
	}

	// The library has only read those of the services that were active.
	resolved, err := enabled.WithServicesEnvironmentResolved(false)
	if err != nil {
		return nil, withoutValue(err)
	}

	return resolved, nil
}

// discover finds the files as docker compose does: .env may name the Compose files, and their directory may have
// a further .env.
func (s Source) discover(read *reading) (*cli.ProjectOptions, error) {
	environment := types.NewMapping(s.Environ)

	if names := environment["COMPOSE_ENV_FILES"]; len(s.EnvFiles) == 0 && names != "" {
		s.EnvFiles = strings.Split(names, ",")
	}

	var start boundary

	checkDotEnv := func(o *cli.ProjectOptions) error {
		dir, err := o.GetWorkingDir()
		start = append(boundary{dir}, s.AllowFiles...)

		if err != nil || len(s.EnvFiles) > 0 {
			return err
		}

		read.files = append(read.files, dir+"/.env")

		return start.check(".env", dir+"/.env")
	}

	// The project's directory is a permission, so the project must not choose another.
	checkDirectory := func(o *cli.ProjectOptions) error {
		dir, err := o.GetWorkingDir()
		if _, isOperators := environment["COMPOSE_FILE"]; err != nil || isOperators || len(s.Files) > 0 {
			return err
		}

		for _, file := range o.ConfigPaths {
			if err := start.check("COMPOSE_FILE", file); err != nil {
				return err
			}
		}

		return start.check("COMPOSE_FILE", dir)
	}

	return cli.NewProjectOptions(s.Files,
		cli.WithName(s.Name),
		cli.WithWorkingDirectory(s.Directory),
		cli.WithEnv(s.Environ),

		checkDotEnv,
		cli.WithEnvFiles(s.EnvFiles...),
		cli.WithDotEnv,

		cli.WithConfigFileEnv,
		checkDirectory,
		cli.WithDefaultConfigPath,

		checkDotEnv,
		cli.WithEnvFiles(s.EnvFiles...),
		cli.WithDotEnv,
	)
}

// withoutValue cuts the library's errors before they quote a value, which may be a password.
func withoutValue(err error) error {
	text := err.Error()

	endings := []string{
		"with another $.",
		"Invalid template",
		"unterminated quoted value",
		"in variable name",
		"unknown anchor",
	}

	for _, lastWords := range endings {
		if before, _, found := strings.Cut(text, lastWords); found {
			text = before + lastWords
		}
	}

	return errors.New(strings.ReplaceAll(text, "\n", " "))
}

// A logCollector is a logrus.Hook.
type logCollector struct{ warnings []Finding }

func (*logCollector) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

func (l *logCollector) Fire(entry *logrus.Entry) error {
	warning := Finding{Text: entry.Message}

	aboutVersion := strings.Contains(entry.Message, "`version` is obsolete")
	if !aboutVersion && !slices.Contains(l.warnings, warning) {
		l.warnings = append(l.warnings, warning)
	}

	return nil
}
