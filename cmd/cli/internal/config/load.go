// Package config binds tagged structs to flags, environment variables and the settings file.
//
// Package cli uses it for every command that has settings. [SettingsOf] turns each struct field into a [Setting],
// [AddFlags] adds the flags to a command, and a [Loader] fills in the values before the command runs.
package config

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/spf13/viper"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/report"
)

// DefaultFile is the settings file if neither --config nor $KEEL_CONFIG is set.
const DefaultFile = "/etc/keel/keel.yaml"

// A Loader resolves the settings of one command.
type Loader struct {
	// Log receives warnings about settings that have no effect.
	Log *slog.Logger
	// Format is the requested output format. Load sets it as early as possible, so that errors from Load can be printed
	// as JSON too.
	Format string
	// Bindings lists the places and safeguards that the user has named. Load sets it.
	Bindings []Binding
}

// A Binding is a setting from the user that would be dangerous to ignore, because it says where to
// act (--root) or adds a safeguard (--confirm-within). A command refuses to run if one of its input
// documents does not support the setting.
type Binding struct {
	Flag   string // without dashes
	Source string // for messages, such as "--root" or "environment variable KEEL_APPLY_ROOT"
}

// Load fills in the settings of a subcommand. The order of precedence is: flag, environment variable, settings file,
// default. The error for an unknown key or a wrong type names the key and where it was set.
func (l *Loader) Load(ctx context.Context, cmd *cobra.Command, section string, settings []Setting) error {
	l.Format = outputVariable(settings)

	path, file, err := readConfig(ctx, cmd)
	if err != nil {
		return err
	}

	l.checkFile(path, file, cmd, section)

	keys, fileErr := inSection(path, file, section, settings)
	environmentErr := l.checkEnvironment(cmd, section)
	if err := errors.Join(fileErr, environmentErr); err != nil {
		return report.Invalid(err)
	}

	v := viper.New()
	if err := v.MergeConfigMap(map[string]any{section: keys}); err != nil {
		return err
	}

	var invalid []error

	for _, s := range settings {
		key := section + "." + s.name
		flag := cmd.Flags().Lookup(s.name)

		if cmd.Flags().Changed(s.unless) {
			if flag.Changed && flag.Value.String() != flag.DefValue {
				return usageError("--%s and --%s cannot be used together", s.name, s.unless)
			}

			continue
		}

		raw, err := resolve(v, key, s, flag, file)
		if err != nil {
			return err
		}

		if err := s.set(raw); err != nil {
			where := source(v, cmd, path, key, s)
			if flag.Changed {
				return usageError("%s: %w", where, err)
			}

			invalid = append(invalid, fmt.Errorf("%s: %w", where, err))
		}

		if s.binds(flag) {
			l.Bindings = append(l.Bindings, Binding{Flag: s.name, Source: source(v, cmd, path, key, s)})
		}

		if s.name == OutputFlag {
			l.Format, _ = s.value.Interface().(string)
		}
	}

	return report.Invalid(errors.Join(invalid...))
}

// resolve returns the value of a setting from the source with the highest precedence.
func resolve(v *viper.Viper, key string, s Setting, flag *pflag.Flag, file map[string]any) (any, error) {
	if err := v.BindEnv(append([]string{key}, s.env...)...); err != nil {
		return nil, err
	}

	if err := v.BindPFlag(key, flag); err != nil {
		return nil, err
	}

	v.SetDefault(key, s.value.Interface())

	inherited, _ := file[s.inherit].(map[string]any)
	if s.inherit != "" && inherited[s.name] != nil {
		v.SetDefault(key, inherited[s.name])
	}

	if list, ok := flag.Value.(pflag.SliceValue); ok && flag.Changed {
		return list.GetSlice(), nil // viper drops a list with one empty element
	}

	return v.Get(key), nil
}

func usageError(format string, args ...any) error {
	return report.Exitf(report.ExitUsage, format, args...)
}

// outputVariable returns the output format that is set in the environment, or "". Load needs the format before it reads
// the settings file, in order to report an unreadable file in that format.
func outputVariable(settings []Setting) string {
	for _, s := range settings {
		if s.name != OutputFlag {
			continue
		}

		for _, name := range s.env {
			if form := os.Getenv(name); form != "" {
				return form
			}
		}
	}

	return ""
}

// readConfig returns the path of the settings file and its content by section. Only the default file may be missing.
// The file is not read with viper, because viper ignores case in names and splits names at dots.
func readConfig(ctx context.Context, cmd *cobra.Command) (path string, file map[string]any, err error) {
	path, optional := configPath(cmd)

	switch path {
	case "-":
		return path, nil, usageError("settings file: %w", ErrDash)
	case os.DevNull: // /dev/null means "no settings file"
		return path, nil, nil
	}

	data, err := localfile.ReadFile(ctx, path)

	absent := errors.Is(err, fs.ErrNotExist) && !localfile.IsSymlink(path)
	if absent && optional {
		return path, nil, nil
	}

	if ctx.Err() != nil {
		return path, nil, ctx.Err()
	}

	if err == nil {
		file, err = decodeConfig(data)
	}

	if err != nil {
		err = report.Named("settings file", report.Named(apidoc.Printable(path), err))

		return path, nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	return path, file, nil
}

// configPath returns the settings file, and whether it may be missing.
func configPath(cmd *cobra.Command) (path string, optional bool) {
	path = os.Getenv("KEEL_CONFIG")
	if flag := cmd.Flag("config"); flag != nil && flag.Changed {
		path = flag.Value.String()
	}

	if path == "" {
		return DefaultFile, true
	}

	return path, false
}

// decodeConfig parses the settings file. The file must be empty, or contain one mapping without repeated keys.
func decodeConfig(data []byte) (file map[string]any, err error) {
	v, err := apidoc.ReadOne(data)
	if v == nil {
		return nil, err
	}
	if v.Kind != apidoc.Mapping {
		return nil, fmt.Errorf("line %d: top level must be a mapping of sections", v.Line)
	}

	merged, problems := v.Merged()
	if len(problems) > 0 {
		return nil, problems.Err()
	}

	file, _ = merged.Plain().(map[string]any) // checked to be a mapping
	return file, nil
}

// inSection returns the settings in a section of the file. Unknown keys are an error;
// names are case-sensitive.
func inSection(path string, file map[string]any, section string, settings []Setting) (map[string]any, error) {
	keys := map[string]any{}
	switch content := file[section].(type) {
	case nil:
	case map[string]any:
		keys = content
	default:
		return nil, fmt.Errorf("%s: section %s must be a mapping of settings, not %s", path, section, describe(content))
	}

	names := names(settings)
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if !slices.Contains(names, key) {
			errs = append(errs, fmt.Errorf("%s: section %s: unknown key %s%s",
				path, section, apidoc.Printable(key), Hint(key, names)))
		}
	}

	return keys, errors.Join(errs...)
}

// checkFile warns about top-level keys of the settings file that no subcommand reads. Such a key is a section for
// another build of Keel, a misspelt section, or a setting that was written outside its section.
func (l *Loader) checkFile(path string, file map[string]any, cmd *cobra.Command, section string) {
	known := sections(cmd.Root())
	for _, name := range slices.Sorted(maps.Keys(file)) {
		switch {
		case slices.Contains(known, name):
		case cmd.Flags().Lookup(name) != nil:
			l.Log.Warn("ignoring setting outside of a section", "file", path, "setting", name, "section", section)
		default:
			l.Log.Warn("ignoring unknown section", withNearest(name, known, "file", path, "section", name)...)
		}
	}
}

// sections lists the sections of the settings file, one for each command with settings.
func sections(root *cobra.Command) []string {
	var list []string
	for _, cmd := range root.Commands() {
		if s := cmd.Annotations[AnnotationSection]; s != "" {
			list = append(list, s)
		}

		list = append(list, sections(cmd)...)
	}

	return list
}

// checkEnvironment returns an error for each variable that has the subcommand's prefix, but matches no setting, such as
// KEEL_APPLY_ROTO. It warns about a variable that names a setting but lacks the subcommand, such as KEEL_ROOT instead
// of KEEL_APPLY_ROOT. Empty variables are ignored.
func (l *Loader) checkEnvironment(cmd *cobra.Command, section string) error {
	// Compute the list only when it is needed, because that sorts the flags of all commands.
	known := sync.OnceValue(func() []string { return envNames(cmd.Root()) })
	mine := envNames(cmd)
	var errs []error

	for _, entry := range slices.Sorted(slices.Values(os.Environ())) {
		name, value, _ := strings.Cut(entry, "=")
		flag, ours := strings.CutPrefix(name, "KEEL_")
		if !ours || value == "" {
			continue
		}

		if slices.Contains(known(), name) || serviceLink().MatchString(name) {
			continue
		}

		if sectionOfEnv(name, sections(cmd.Root())) == section {
			errs = append(errs, fmt.Errorf("environment variable %s: the command %s has no such setting%s",
				apidoc.Printable(name), section, Hint(name, mine)))
			continue
		}

		if full := envName(section, flag); slices.Contains(mine, full) {
			l.Log.Warn("ignoring unknown environment variable", "variable", name, "nearest", full)
		}
	}

	return errors.Join(errs...)
}

// sectionOfEnv returns the section of the settings file that an environment variable belongs to, judging by its prefix.
// If several sections match, it returns the longest.
func sectionOfEnv(name string, sections []string) string {
	longest := ""
	for _, s := range sections {
		if strings.HasPrefix(name, envName(s, "")) && len(s) > len(longest) {
			longest = s
		}
	}

	return longest
}

// envNames lists the environment variables for the settings of a command and its
// subcommands.
func envNames(cmd *cobra.Command) []string {
	var list []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { list = append(list, f.Annotations[AnnotationEnv]...) })

	for _, sub := range cmd.Commands() {
		list = append(list, envNames(sub)...)
	}

	return list
}

// serviceLink matches the variables that Kubernetes sets in every pod for each Service. If a Service has a name such as
// keel-controller, its variables look like settings of that subcommand, and must not cause an error.
func serviceLink() *regexp.Regexp {
	return regexp.MustCompile(`_SERVICE_(HOST|PORT(_\w+)?)$|_PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$`)
}

// source describes where the value of a setting comes from, for use in messages.
func source(v *viper.Viper, cmd *cobra.Command, file, key string, s Setting) string {
	if cmd.Flags().Changed(s.name) {
		return "--" + s.name
	}

	for _, name := range s.env {
		if os.Getenv(name) != "" {
			return "environment variable " + name
		}
	}

	if v.InConfig(key) {
		return file + ": " + strings.ReplaceAll(key, ".", ": ")
	}

	return "default of --" + s.name
}

func names(settings []Setting) []string {
	list := make([]string, len(settings))
	for i, s := range settings {
		list[i] = s.name
	}

	return list
}
