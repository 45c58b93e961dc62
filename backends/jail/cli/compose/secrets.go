package compose

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
)

// namesPassword reports whether a variable's name suggests that its value is confidential. A needless
// Secret does no harm, so it errs on that side.
func namesPassword(name string) bool {
	words := strings.FieldsFunc(strings.ToUpper(name), func(r rune) bool { return r < 'A' || r > 'Z' })
	if len(words) == 0 || name == "PWD" || name == "OLDPWD" {
		return false
	}

	describesOne := []string{"FILE", "PATH", "DIR", "LENGTH", "TTL", "EXPIRY", "ENABLED", "METHOD", "TYPE"}
	if slices.Contains(describesOne, words[len(words)-1]) {
		return false
	}

	endings := []string{
		"PASS", "PASSWD", "PASSWORD", "PASSWORDS", "PASSPHRASE", "PW", "PWD", "SECRET", "SECRETS",
		"TOKEN", "KEY", "KEYS",
		"SALT", "PEPPER", "CREDENTIAL", "CREDENTIALS", "DSN", "COOKIE",
	}

	isConfidential := func(word string) bool {
		return slices.ContainsFunc(endings, func(ending string) bool {
			return strings.HasSuffix(word, ending)
		})
	}

	return slices.ContainsFunc(words, isConfidential) || words[len(words)-1] == "AUTH"
}

// isSwitch reports whether a value turns something on or off.
func isSwitch(value string) bool {
	return slices.Contains([]string{"", "true", "false", "yes", "no", "on", "off", "0", "1"}, strings.ToLower(value))
}

// embeddedPasswords returns the passwords in URLs, connection strings and options.
func embeddedPasswords(text string) (passwords []string) {
	const (
		inURL    = `://[^/:@\s]*:([^@\s]+(?:@[^/?@\s;,"']*)*)@`
		inDSN    = `^[^/:@\s]+:(\S+)@(?:tcp|unix)\(` // of Go's driver for MySQL
		assigned = `(?i:(?:pass(?:word|wd)?|pwd|secret|token)["']?[=:] ?["']?|Bearer )([^\s;&"',]+)`
		asOption = `--?(?:requirepass|masterauth|pass|password|token)\s+["']?([^\s"']+)`
	)

	pattern := regexp.MustCompile(strings.Join([]string{inURL, inDSN, assigned, asOption}, "|"))

	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		password := strings.Join(match[1:], "")

		isVariable := strings.HasPrefix(password, "$")
		if !isVariable && !isSwitch(password) {
			passwords = append(passwords, password)
		}
	}

	return passwords
}

// minPassword is the length from which a password is recognized within other values.
const minPassword = 6

// findPasswords returns the values that are known to be passwords, the longest first.
func findPasswords(project *types.Project) []string {
	var passwords, public []string

	for name, value := range project.Environment {
		if namesPassword(name) {
			passwords = append(passwords, value)
		}
	}

	for _, service := range project.Services {
		public = append(public, service.Name, service.Image)

		for name, value := range service.Environment {
			if value != nil && namesPassword(name) {
				passwords = append(passwords, *value)
			}
		}
	}

	// A password such as "postgres" is in the documents anyway.
	publicText := project.Name + " " + strings.Join(public, " ")
	passwords = slices.DeleteFunc(passwords, func(password string) bool {
		return len(password) < minPassword || strings.Contains(publicText, password)
	})

	return longestFirst(passwords)
}

func longestFirst(texts []string) []string {
	slices.SortFunc(texts, func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) })

	return slices.Compact(texts)
}

func (c *converter) containsPassword(text string) bool {
	known := slices.ContainsFunc(c.passwords, func(password string) bool {
		return strings.Contains(text, password)
	})

	return known || strings.Contains(text, "PRIVATE KEY-----") || len(embeddedPasswords(text)) > 0
}

func (c *converter) isConfidential(variable, value string) bool {
	isPassword := namesPassword(variable) && !isSwitch(value)

	return isPassword || c.containsPassword(value)
}

// store puts a value into the service's Secret, and returns the reference to it.
func (s *service) store(key string, value []byte) *apijail.ValueSource {
	values := &s.secret.StringData
	text := string(value)

	if !utf8.Valid(value) || slices.Contains(value, 0) {
		values = &s.secret.Data
		text = base64.StdEncoding.EncodeToString(value)
	}

	if *values == nil {
		*values = map[string]string{}
	}

	(*values)[key] = text

	return &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: s.secret.Metadata.Name, Key: key}}
}

func (s *service) convertEnvironment() {
	for _, name := range sortedKeys(s.config.Environment) {
		value := s.config.Environment[name]

		switch {
		case value == nil: // it has no value in the environment of this process either
		case s.isConfidential(name, *value):
			s.spec.Env = append(s.spec.Env, apijail.EnvVar{Name: name, ValueFrom: s.store(name, []byte(*value))})
		default:
			s.spec.Env = append(s.spec.Env, apijail.EnvVar{Name: name, Value: *value})
		}
	}
}

// hidePasswordsInCommands replaces passwords by references to variables from the Secret, which the agent
// expands again.
func (s *service) hidePasswordsInCommands() {
	var arguments []*string
	collect := func(argv []string) {
		for i := range argv {
			arguments = append(arguments, &argv[i])
		}
	}

	if len(s.spec.Command) > 0 {
		collect(s.spec.Command[1:])
	}

	// Unless the image has an entrypoint, the first argument is the program, in which nothing is expanded.
	args := s.spec.Args
	if len(s.spec.Command) == 0 && len(args) > 0 && s.mayBeProgram(args[0]) {
		collect(args[1:])
	} else {
		collect(args)
	}

	if probe := s.spec.ReadinessProbe; probe.HasAction() && len(probe.Exec.Command) > 0 {
		collect(probe.Exec.Command[1:])
	}

	var line strings.Builder
	for _, argument := range arguments {
		line.WriteString(*argument + " ")
	}

	var replacements []string
	for _, password := range longestFirst(slices.Concat(s.passwords, embeddedPasswords(line.String()))) {
		if strings.Contains(line.String(), password) {
			replacements = append(replacements, password, "$("+s.variableWith(password)+")")
		}
	}

	replacer := strings.NewReplacer(replacements...)
	for _, argument := range arguments {
		*argument = replacer.Replace(*argument)
	}
}

// mayBeProgram is false for an option, a URL and a password.
func (c *converter) mayBeProgram(argument string) bool {
	isOption := strings.HasPrefix(argument, "-") || strings.ContainsAny(argument, "=: ")

	return !isOption && !slices.Contains(c.passwords, argument)
}

// variableWith returns a variable that gets a password from the Secret, and adds one if necessary.
func (s *service) variableWith(password string) string {
	for _, variable := range s.spec.Env {
		if variable.ValueFrom != nil && s.secret.StringData[variable.Name] == password {
			return variable.Name
		}
	}

	name := fmt.Sprintf("KEEL_ARGUMENT_%d", len(s.secret.StringData)+1)
	s.spec.Env = append(s.spec.Env, apijail.EnvVar{Name: name, ValueFrom: s.store(name, []byte(password))})

	return name
}

// convertFiles converts the keys secrets and configs.
func (s *service) convertFiles() {
	for _, reference := range s.config.Secrets {
		source := types.FileObjectConfig(s.project.Secrets[reference.Source])
		file := mountedFile(types.FileReferenceConfig(reference), "/run/secrets")

		if source.External {
			name := objectName(source.Name)
			file.ValueFrom = &apijail.ValueSource{SecretKeyRef: apijail.SecretKeyRef{Name: name, Key: "value"}}
			s.spec.Files = append(s.spec.Files, file)
			s.warn("secrets."+reference.Source+".external", "apply a Secret %s with the key value first", name)

			continue
		}

		s.addFile(file, s.contentOf("secrets."+reference.Source, source), true)
	}

	for _, reference := range s.config.Configs {
		source := types.FileObjectConfig(s.project.Configs[reference.Source])
		file := mountedFile(types.FileReferenceConfig(reference), "/")

		s.addFile(file, s.contentOf("configs."+reference.Source, source), false)
	}
}

// mountedFile returns a file without content. It is readable by all, as in Compose, unless it has a mode.
func mountedFile(reference types.FileReferenceConfig, dir string) apijail.File {
	file := apijail.File{
		Path:  cmp.Or(reference.Target, reference.Source),
		Mode:  "0444",
		Owner: cmp.Or(reference.UID, "0") + ":" + cmp.Or(reference.GID, "0"),
	}

	if !path.IsAbs(file.Path) {
		file.Path = path.Join(dir, file.Path)
	}

	if reference.Mode != nil {
		file.Mode = fmt.Sprintf("%04o", int64(*reference.Mode))
	}

	return file
}

func (s *service) contentOf(key string, source types.FileObjectConfig) []byte {
	s.checkOtherKeys(key, source, "name", "file", "environment", "content")

	// The library has looked it up already if it is among the variables of an include.
	if source.Environment != "" && source.Content == "" {
		value, isSet := s.project.Environment[source.Environment]
		if !isSet {
			s.fail(key+".environment", "the variable %s is not set", document.Quote(source.Environment))
		}

		return []byte(value)
	}

	if source.File != "" {
		s.fail(key+".file", "was not read")
	}

	return []byte(source.Content)
}

// addFile adds a file. Its content goes into the Secret if it is confidential, has a password or is no text.
func (s *service) addFile(file apijail.File, content []byte, confidential bool) {
	if confidential || !utf8.Valid(content) || s.containsPassword(string(content)) {
		file.ValueFrom = s.store(withHash(objectName(path.Base(file.Path)), file.Path), content)
	} else {
		file.Content = string(content)
	}

	s.spec.Files = append(s.spec.Files, file)
}

// Withholding returns what removes confidential values from a line of output, also the passwords within them.
func Withholding(values []string) *strings.Replacer {
	var parts, replacements []string

	for _, value := range values {
		parts = slices.Concat(parts, embeddedPasswords(value), strings.Fields(value))
	}

	for _, part := range longestFirst(parts) {
		replacements = append(replacements, part, apijail.Withheld)
	}

	return strings.NewReplacer(replacements...)
}

// LoginSecret returns the Secret with the registry logins of an application. login is a config.json of Docker.
func LoginSecret(application string, login []byte) *apijail.Secret {
	return &apijail.Secret{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.SecretKind,
		Metadata: apijail.Metadata{
			Name:   qualify(application, "registry-login"),
			Labels: map[string]string{apijail.ApplicationLabel: application},
		},
		StringData: map[string]string{apijail.LoginKey: string(login)},
	}
}
