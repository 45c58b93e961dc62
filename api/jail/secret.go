package jail

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// A Secret is a document of kind Secret. It holds confidential values, such as passwords. Jails only refer to these
// values, so the documents of the jails can be shared safely. As in a [Jail], fields without omitempty are required.
type Secret struct {
	APIVersion string            `json:"apiVersion" yaml:"apiVersion"`
	Kind       string            `json:"kind" yaml:"kind"`
	Metadata   Metadata          `json:"metadata" yaml:"metadata"`
	StringData map[string]string `json:"stringData,omitempty" yaml:"stringData,omitempty"`
	Data       map[string]string `json:"data,omitempty" yaml:"data,omitempty"` // in base64
}

func (Secret) fields() []field {
	keys := Schema{
		"type":                 "object",
		"propertyNames":        matching(secretKeyPattern),
		"additionalProperties": Schema{"type": "string"},
	}

	return append(headFields(SecretKind),
		field{
			Key: "stringData",
			Description: "Values by key. A key consists of letters, digits, hyphens, underscores and dots. " +
				"The total size is limited to 128 KiB.",
			Schema: keys,
		},
		field{
			Key:         "data",
			Description: "Like stringData, but in base64, for values that are not text.",
			Schema:      keys,
		},
	)
}

const (
	secretKeyPattern = `[A-Za-z0-9._-]{1,253}`
	maxSecret        = 128 << 10 // the maximum total size of all keys and values, in bytes
)

// ReadSecret decodes and validates a document of kind Secret, as Read does. Its errors never quote a secret value.
func ReadSecret(v *document.Value) (*Secret, error) {
	secret := new(Secret)

	problems := document.Decoder{Secret: true}.Decode(v, secret)
	if err := v.Locate(problems, append(secret.Validate(), reservedLabels(v)...)).Err(); err != nil {
		return nil, err
	}

	return secret, nil
}

// Validate returns all problems of the Secret. It also works on a Secret that was not read from a document. An invalid
// key is never quoted, because it may be a secret value that was written in the wrong place.
func (s *Secret) Validate() document.Problems {
	const badKey = "has an invalid key: use 1 to 253 letters, digits, hyphens, underscores and dots"

	v := &validator{}
	v.head(s.APIVersion, s.Kind, SecretKind, s.Metadata)

	for key := range s.StringData {
		v.require(matches(secretKeyPattern, key), document.Path{"stringData"}, "", badKey)
	}

	for _, key := range slices.Sorted(maps.Keys(s.Data)) {
		if !matches(secretKeyPattern, key) {
			v.fail(document.Invalid, document.Path{"data"}, "", badKey)
			continue
		}

		_, err := base64.StdEncoding.DecodeString(s.Data[key])
		v.require(err == nil, document.Path{"data", key}, "", "must be base64: put plain text into stringData")

		_, repeated := s.StringData[key]
		v.require(!repeated, document.Path{"data", key}, "", "is in stringData too: remove one of the two keys")
	}

	size := 0
	for key, value := range s.Values() {
		size += len(key) + len(value)
	}

	v.require(size <= maxSecret, document.Path{"stringData"}, "",
		fmt.Sprintf("has more than %d KiB together with data: split the Secret", maxSecret>>10))

	return v.problems
}

// SecretData holds the values of one Secret, by key.
type SecretData map[string][]byte

// Values returns all values of the Secret: the entries of StringData, and the decoded entries of Data.
func (s *Secret) Values() SecretData {
	values := SecretData{}
	for key, encoded := range s.Data {
		values[key], _ = base64.StdEncoding.DecodeString(encoded) // validation reports the error
	}

	for key, text := range s.StringData {
		values[key] = []byte(text)
	}

	return values
}

// A ValueSource takes the value of an environment variable, or the content of a file, from a Secret. It is valueFrom in
// a document.
type ValueSource struct {
	SecretKeyRef SecretKeyRef `json:"secretKeyRef" yaml:"secretKeyRef"`
}

func (ValueSource) fields() []field {
	return []field{
		{
			Key:         "secretKeyRef",
			Description: "One value of a Secret, which must exist. A change of that value restarts the command too.",
			Since:       1,
		},
	}
}

// A SecretKeyRef selects one value of a Secret.
type SecretKeyRef struct {
	Name string `json:"name" yaml:"name"`
	Key  string `json:"key" yaml:"key"`
}

func (SecretKeyRef) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "The name of the Secret.",
			Since:       1,
			Schema:      matching(labelPattern),
		},
		{
			Key:         "key",
			Description: "The key in the Secret's stringData or data.",
			Since:       1,
			Schema:      matching(secretKeyPattern),
		},
	}
}

// String formats the reference for messages, such as "key password of secret db".
func (r SecretKeyRef) String() string {
	return fmt.Sprintf("key %s of secret %s", r.Key, r.Name)
}

// A SecretRef names a Secret.
type SecretRef struct {
	Name string `json:"name" yaml:"name"`
}

func (SecretRef) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "The name of the Secret.",
			Since:       1,
			Schema:      matching(labelPattern),
		},
	}
}

// LoginKey is the key of a Secret that holds registry logins, in the format of Docker's config.json.
const LoginKey = ".dockerconfigjson"

// valueSource validates source, the valueFrom field of an environment variable or a file, unless it
// is nil. It also rejects a literal value next to valueFrom. key names that literal's field, which
// is "value" or "content".
func (sv specValidator) valueSource(at document.Path, source *ValueSource, key, value string) {
	if source == nil {
		return
	}

	sv.require(value == "", at.Key(key), "", "does not apply together with valueFrom: remove one of them")

	ref := source.SecretKeyRef
	at = at.Key("valueFrom").Key("secretKeyRef")
	sv.check(BadName, at.Key("name"), ref.Name, CheckName(ref.Name))
	sv.require(matches(secretKeyPattern, ref.Key), at.Key("key"), "",
		"must have 1 to 253 letters, digits, hyphens, underscores and dots")
}

// valuesAreGiven checks that each item of a list sets either the given key or valueFrom. It inspects the list as the
// user wrote it, because an omitted value and an empty value look the same after decoding.
func (sv specValidator) valuesAreGiven(at document.Path, list *document.Value, key string) {
	if list == nil {
		return
	}

	given := func(value *document.Value) bool { return value != nil && !value.IsNull() }

	for i, item := range list.Items {
		if !given(item.Get(key)) && !given(item.Get("valueFrom")) {
			sv.fail(document.Missing, at.Item(i).Key(key), "", "is missing")
		}
	}
}

// SecretKeys returns the references to Secret keys in env and files.
func (s *Spec) SecretKeys() (refs []SecretKeyRef) {
	for _, variable := range s.Env {
		if variable.ValueFrom != nil {
			refs = append(refs, variable.ValueFrom.SecretKeyRef)
		}
	}

	for _, file := range s.Files {
		if file.ValueFrom != nil {
			refs = append(refs, file.ValueFrom.SecretKeyRef)
		}
	}

	return refs
}

// LoginKeys returns a reference to the [LoginKey] of each Secret in imagePullSecrets.
func (s *Spec) LoginKeys() (refs []SecretKeyRef) {
	for _, secret := range s.ImagePullSecrets {
		refs = append(refs, SecretKeyRef{Name: secret.Name, Key: LoginKey})
	}

	return refs
}

// UsesSecret reports whether the spec refers to a Secret in any way.
func (s *Spec) UsesSecret(name string) bool {
	return slices.ContainsFunc(slices.Concat(
		s.SecretKeys(),
		s.LoginKeys(),
		s.BackupKeys(),
	), func(ref SecretKeyRef) bool {
		return ref.Name == name
	})
}

// SecretValues holds the secret values that one spec refers to, by the name of the Secret and then by key, as in
// values["db"]["password"].
type SecretValues map[string]SecretData

// BoundSecrets holds everything that one jail gets from Secrets: the values that its spec refers to, and its registry
// logins.
type BoundSecrets struct {
	Values SecretValues `json:"values,omitempty"` // for env and files
	Logins Logins       `json:"logins,omitempty"` // for pulling the jail's image
}

// Logins are registry credentials: the value of [LoginKey] from each Secret in imagePullSecrets, in that order.
type Logins [][]byte

// WithSecrets returns the spec that the command actually runs with. In this copy, each reference to a Secret in env and
// files is replaced by its value, and marked as sensitive.
//
// As in Kubernetes, $(NAME) in an argument is replaced by the value of the environment variable NAME. Unlike in
// Kubernetes, this only applies to variables whose value comes from a Secret.
func (s Spec) WithSecrets(values SecretValues) Spec {
	if len(values) == 0 {
		return s
	}

	valueOf := func(source *ValueSource) string {
		return string(values[source.SecretKeyRef.Name][source.SecretKeyRef.Key])
	}

	var placeholders []string

	s.Env = slices.Clone(s.Env)
	for i, variable := range s.Env {
		if variable.ValueFrom != nil {
			s.Env[i] = EnvVar{Name: variable.Name, Value: valueOf(variable.ValueFrom), Sensitive: true}
			placeholders = append(placeholders, "$("+variable.Name+")", s.Env[i].Value)
		}
	}

	s.Files = slices.Clone(s.Files)
	for i, file := range s.Files {
		if file.ValueFrom != nil {
			s.Files[i].Content = valueOf(file.ValueFrom)
			s.Files[i].Sensitive = true
			s.Files[i].ValueFrom = nil
		}
	}

	// Do not substitute variables in Command[0], because the name of the program appears in messages.
	variables := strings.NewReplacer(placeholders...)

	s.Command = slices.Clone(s.Command)
	for i := 1; i < len(s.Command); i++ {
		s.Command[i] = variables.Replace(s.Command[i])
	}

	s.Args = slices.Clone(s.Args)
	for i, argument := range s.Args {
		s.Args[i] = variables.Replace(argument)
	}

	return s
}
