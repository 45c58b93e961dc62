package config

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A Setting is one exported field of a settings struct. The user can set it with a flag, an environment variable or a
// key in the settings file.
type Setting struct {
	name    string // flag name and key in the settings file
	short   string // one letter, or empty
	usage   string
	aliases []string // alternative spellings of the flag
	env     []string // environment variables, in order of precedence
	enum    []string // the valid values; nil allows any value
	unless  string   // a flag that cannot be used together with this setting
	inherit string   // the section of another subcommand, whose value is the default
	dash    bool     // accepts "-" for standard input or output
	binding string   // "flag", "setting" or empty: see SettingsOf
	off     []string // values that, like the default, do not create a Binding
	value   reflect.Value
	also    []reflect.Value // fields of other structs that share the setting
}

// ErrDash is the error for a "-" in a place where Keel does not read it as standard input or output, and would
// otherwise take it for a file name.
var ErrDash = errors.New(`"-" does not stand for standard input or output here: specify a name or a file`)

// AnnotationEnv is the key of the flag annotation that lists the flag's environment variables.
const AnnotationEnv = "keel-env"

// SettingsOf lists the fields of settings structs, including embedded ones, in order. The section is the name of the
// subcommand, such as "node-agent". Fields without a flag tag are ignored. Tags:
//
//	flag:"output" short:"o" usage:"text or json" enum:"text|json" env:"KEEL_OUTPUT"
//	for:"apply|delete" alias:"format" unless:"socket" dash:"true"
//	binding:"flag" off:"0|0s"
//
// The less obvious tags work as follows:
//
//   - "for" restricts a setting to the listed subcommands. A pattern such as "cluster-*" matches a whole group.
//   - "alias" adds other spellings of the flag.
//   - "dash" says that the command reads the value "-" as standard input or output. Otherwise "-" is an error.
//   - "unless" names another flag. If the user gives that flag, the setting keeps its default.
//   - inherit:"SUBCOMMAND" on an embedded struct makes its settings also read that subcommand's section and variables.
//
// The "binding" tag marks a setting that names a place or a safeguard; see [Binding]. With binding:"flag", only a flag
// on the command line creates a Binding. A permanent default such as $KEEL_CONTEXT then applies to the documents that
// can use it, and does not block the others. With binding:"setting", an environment variable or the settings file
// creates a Binding too. The default value and the values in "off" never create one.
//
// Fields with the same flag name and type share one setting. SettingsOf panics on an invalid struct.
func SettingsOf(section string, structs ...any) []Setting {
	var list []Setting
	for _, s := range structs {
		if s == nil {
			continue
		}

		v := reflect.ValueOf(s)
		if v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
			panic(fmt.Sprintf("cli: settings of %s are a %T, want a pointer to a struct", section, s))
		}

		list = appendFields(list, section, v.Elem())
	}

	return list
}

func appendFields(list []Setting, section string, v reflect.Value) []Setting {
	for i := range v.NumField() {
		field := v.Type().Field(i)

		if field.Anonymous && field.Type.Kind() == reflect.Struct {
			first := len(list)
			list = appendFields(list, section, v.Field(i))
			inherit(list[first:], field.Tag.Get("inherit"))

			continue
		}

		name := field.Tag.Get("flag")
		if name == "" || !appliesTo(section, field.Tag.Get("for")) {
			continue
		}

		shared := slices.IndexFunc(list, func(s Setting) bool { return s.name == name })
		switch {
		case shared < 0:
			list = append(list, newSetting(section, field.Tag, v.Field(i)))
		case list[shared].value.Type() == field.Type:
			list[shared].also = append(list[shared].also, v.Field(i))
		default:
			panic(fmt.Sprintf("cli: setting %s of %s has two types", name, section))
		}
	}

	return list
}

// inherit makes the settings fall back to the file section and the environment variables of another subcommand. It does
// nothing if the section name is empty.
func inherit(settings []Setting, section string) {
	if section == "" {
		return
	}

	for i := range settings {
		s := &settings[i]
		s.inherit = section
		s.env = append(s.env, envName(section, s.name))
	}
}

func newSetting(section string, tag reflect.StructTag, value reflect.Value) Setting {
	name := tag.Get("flag")
	s := Setting{
		name:    name,
		short:   tag.Get("short"),
		usage:   tag.Get("usage"),
		env:     []string{envName(section, name)},
		value:   value,
		unless:  tag.Get("unless"),
		dash:    tag.Get("dash") == "true",
		binding: tag.Get("binding"),
		off:     strings.Split(tag.Get("off"), "|"),
	}

	if variable := tag.Get("env"); variable != "" {
		s.env = append(s.env, variable)
	}

	if alias := tag.Get("alias"); alias != "" {
		s.aliases = strings.Split(alias, "|")
	}

	if enum := tag.Get("enum"); enum != "" {
		s.enum = strings.Split(enum, "|")
	}

	return s
}

// appliesTo reports whether a setting is available in the subcommand named section, according to
// the setting's "for" struct tag, such as "apply|cluster-*". An empty tag matches all subcommands.
func appliesTo(section, forTag string) bool {
	if forTag == "" {
		return true
	}

	return slices.ContainsFunc(strings.Split(forTag, "|"), func(pattern string) bool {
		group, isGroup := strings.CutSuffix(pattern, "*")

		return pattern == section || (isGroup && strings.HasPrefix(section, group))
	})
}

// envName returns the environment variable of a flag, such as
// KEEL_NODE_AGENT_CONFIG_DIR.
func envName(section, flag string) string {
	return "KEEL_" + strings.ToUpper(strings.ReplaceAll(section+"_"+flag, "-", "_"))
}

// AddFlags adds a flag to cmd for each setting, with the current value as default.
func AddFlags(cmd *cobra.Command, settings []Setting) {
	canonical := map[string]string{}
	cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(canonical[name], name))
	})

	for _, s := range settings {
		usage := s.usage
		if s.enum != nil {
			usage += " (" + strings.Join(s.enum, ", ") + ")"
		}

		for _, alias := range s.aliases {
			canonical[alias] = s.name
			usage += "; alias --" + alias
		}

		flags := cmd.Flags()
		switch v := s.value.Interface().(type) {
		case string:
			flags.StringP(s.name, s.short, v, usage)
		case bool:
			flags.BoolP(s.name, s.short, v, usage)
		case int:
			flags.IntP(s.name, s.short, v, usage)
		case time.Duration:
			flags.DurationP(s.name, s.short, v, usage)
		case []string:
			flags.StringArrayP(s.name, s.short, v, usage)
		default:
			panic(fmt.Sprintf("cli: setting %s is a %T: unsupported type", s.name, v))
		}

		_ = flags.SetAnnotation(s.name, AnnotationEnv, s.env) // the flag exists
		if s.enum != nil {
			_ = cmd.RegisterFlagCompletionFunc(
				s.name,
				cobra.FixedCompletions(s.enum, cobra.ShellCompDirectiveNoFileComp),
			)
		}
	}
}

// set sets the value of a setting. The argument is a string from a flag or the environment, or a decoded YAML value
// from the file.
func (s Setting) set(raw any) error {
	value, err := s.convert(raw)
	if err != nil {
		return err
	}

	if text, ok := value.(string); ok {
		if err := s.checkText(text); err != nil {
			return err
		}
	}

	for _, field := range append(s.also, s.value) {
		field.Set(reflect.ValueOf(value))
	}

	return nil
}

// binds reports whether the user has given this setting a value that a command must not ignore,
// such as a --root other than the default. See [Binding].
func (s Setting) binds(flag *pflag.Flag) bool {
	value := fmt.Sprint(s.value.Interface())
	if value == flag.DefValue || slices.Contains(s.off, value) {
		return false
	}

	return s.binding == "setting" || (s.binding == "flag" && flag.Changed)
}

// checkText checks the value of a string setting.
func (s Setting) checkText(text string) error {
	if text == "-" && !s.dash {
		return ErrDash
	}

	isDefault := text == s.value.String() // the default need not be in the enum
	if s.enum == nil || isDefault || slices.Contains(s.enum, text) {
		return nil
	}

	return fmt.Errorf("must be one of %s, not %q", strings.Join(s.enum, ", "), text)
}

// convert converts a raw value to the type of the setting. It parses strings, but does not convert between other types.
// For example, a number in the settings file is not accepted for a string setting.
func (s Setting) convert(raw any) (any, error) {
	switch s.value.Interface().(type) {
	case string:
		return toString(raw)
	case bool:
		return toBool(raw)
	case int:
		return toInt(raw)
	case time.Duration:
		return toDuration(raw)
	default:
		return rejectEmpty(toStrings(raw))
	}
}

func toString(raw any) (string, error) {
	text, ok := raw.(string)
	if !ok {
		return "", fmt.Errorf("must be a string, not %s", describe(raw))
	}

	return text, nil
}

func toBool(raw any) (bool, error) {
	switch raw := raw.(type) {
	case bool:
		return raw, nil
	case string:
		if value, err := strconv.ParseBool(raw); err == nil {
			return value, nil
		}
	}

	return false, fmt.Errorf("must be true or false, not %s", describe(raw))
}

func toInt(raw any) (int, error) {
	switch raw := raw.(type) {
	case int: // a default
		return raw, nil
	case int64: // from the file
		return int(raw), nil
	case string:
		if value, err := strconv.Atoi(raw); err == nil {
			return value, nil
		}
	}

	return 0, fmt.Errorf("must be an integer, not %s", describe(raw))
}

func toDuration(raw any) (time.Duration, error) {
	duration, ok := raw.(time.Duration)
	if !ok {
		text, _ := raw.(string) // any other type fails to parse as ""

		parsed, err := time.ParseDuration(text)
		if err != nil {
			return 0, fmt.Errorf("must be a duration such as 30s or 5m, not %s", describe(raw))
		}

		duration = parsed
	}

	if duration < 0 {
		return 0, fmt.Errorf("must not be negative, but is %s", duration)
	}

	return duration, nil
}

// rejectEmpty returns an error for an empty string in a list.
func rejectEmpty(list []string, err error) ([]string, error) {
	if i := slices.Index(list, ""); i >= 0 {
		return nil, fmt.Errorf("must be a list of strings; item %d is empty", i+1)
	}
	return list, err
}

// toStrings converts a list to []string. A single string, such as the value of an environment variable, is split at
// commas.
func toStrings(raw any) ([]string, error) {
	switch list := raw.(type) {
	case []string:
		return list, nil
	case string:
		return strings.Split(list, ","), nil
	case []any:
		values := make([]string, len(list))
		for i, item := range list {
			text, ok := item.(string)
			if !ok {
				return nil, fmt.Errorf("must be a list of strings; item %d is %s", i+1, describe(item))
			}

			values[i] = text
		}

		return values, nil
	}

	return nil, fmt.Errorf("must be a list of strings, not %s", describe(raw))
}

// describe formats a value from the settings file for an error message. For a list or a mapping, it only names the
// type.
func describe(raw any) string {
	switch v := raw.(type) {
	case string:
		return strconv.Quote(v)
	case bool, int, int64, uint64, float64:
		return fmt.Sprint(v)
	case []any:
		return "a list"
	case map[string]any, map[any]any:
		return "a mapping"
	}

	return fmt.Sprintf("a %T", raw)
}

// AnnotationSection is the key of the command annotation that names the command's section in the settings file.
const AnnotationSection = "keel-section"

// OutputFlag is the flag that selects the output format.
const OutputFlag = "output"

// RootFlag returns the name of the flag with which the user chose the directory root, for error
// messages. It searches the settings struct for a flag with that value whose name ends in "root",
// and falls back to "root".
func RootFlag(settings any, root string) string {
	for _, s := range SettingsOf("", settings) {
		value, ok := s.value.Interface().(string)
		if ok && value == root && strings.HasSuffix(s.name, "root") {
			return s.name
		}
	}

	return "root"
}

// CheckValue returns an error if the text is not a valid value for a flag of the given pflag type. The wording is the
// same as for environment variables and the settings file.
func CheckValue(flagType, text string) error {
	zero, ok := map[string]any{"bool": false, "int": 0, "duration": time.Duration(0)}[flagType]
	if !ok {
		return nil
	}

	_, err := Setting{value: reflect.ValueOf(zero)}.convert(text)
	return err
}
