package compose

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"
)

// A Source says where an application is, as the options of docker compose do.
type Source struct {
	Files    []string // later ones override earlier ones; none: those of the working directory
	Name     string   // empty: that of the file, or of its directory
	EnvFiles []string // none: .env beside the first file
	Profiles []string
	Environ  []string // KEY=VALUE; these override EnvFiles
}

// Load reads an application. It returns the library's warnings, such as for a variable that is not
// set, and is therefore not safe for concurrent use.
func Load(ctx context.Context, source Source) (*types.Project, []Finding, error) {
	var logged logCollector

	// The library only has the process's logger.
	logger := logrus.StandardLogger()

	hooks := logger.ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {&logged}})
	defer logger.ReplaceHooks(hooks)
	defer logger.SetOutput(logger.Out)

	logger.SetOutput(io.Discard)

	options, err := cli.NewProjectOptions(source.Files,
		cli.WithName(source.Name),
		cli.WithEnv(source.Environ),
		cli.WithDefaultConfigPath,
		cli.WithEnvFiles(source.EnvFiles...),
		cli.WithDotEnv,
		cli.WithDefaultProfiles(source.Profiles...),
	)
	if err != nil {
		return nil, logged.warnings, withoutValue(err)
	}

	if len(options.ConfigPaths) == 0 {
		return nil, nil, errors.New("there is no compose.yaml in this directory: name the Compose file")
	}

	project, err := options.LoadProject(ctx)
	if err != nil {
		return nil, logged.warnings, withoutValue(err)
	}

	return project, logged.warnings, nil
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
