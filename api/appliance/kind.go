package appliance

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/api/document"
)

// A kind of value: which values are valid, and when two values mean the same.
type kind struct {
	// schema is what JSON Schema can say of it.
	schema schema
	// check returns what is wrong with a value that is not null, or "".
	check func(v *document.Value) string
	// normalize returns the form for comparison; nil: trimmed text.
	normalize func(string) string

	// item is the kind of the items of a list, which has at least one of them if some is
	// set. The order matters, except in a set.
	item          *kind
	nonEmpty, set bool
	// records is set for a list of mappings. Its rows are below "*". Each mapping is known
	// by the value of the key by; without one the list is a single value.
	records bool
	key     string

	// required is the problem of a mapping without this key, or "".
	required string
	// name is the kind of the names for which "*" stands in the path.
	name *kind
	// defaultValue is the value if the mapping does not declare this key. If given is set, a
	// key and its value, the mapping must have it.
	defaultValue any
	defaultIf    []string
	// deprecatedName is the deprecated name of the key, or "".
	deprecatedName string
	// secretRef is set for a value that may be a reference to a file with a secret.
	secretRef bool
}

// normalizedBy returns the kind of a text with several spellings. form returns one of them.
func normalizedBy(form func(string) string, k kind) kind { k.normalize = form; return k }

// zone returns one name of a time zone: those in Etc that have a short name are the same.
func zone(s string) string { return strings.TrimPrefix(strings.TrimSpace(s), "Etc/") }

// locale returns a locale with its character set as the C library compares it: UTF-8 is
// utf8.
func locale(s string) string {
	language, rest, _ := strings.Cut(strings.TrimSpace(s), ".")
	set, modifier, _ := strings.Cut(rest, "@")
	return language + "." + strings.ReplaceAll(strings.ToLower(set), "-", "") + "@" + modifier
}

func required(k kind) kind { k.required = "is missing"; return k }

func withDefault(value any, k kind, given ...string) kind {
	k.defaultValue, k.defaultIf = value, given
	return k
}

func renamed(was string, k kind) kind { k.deprecatedName = was; return k }

func named(name, k kind) kind { k.name = &name; return k }

// listOf returns the kind of a list whose order matters. A repeated item counts once,
// and an empty list means nothing.
func listOf(item kind) kind { return kind{item: &item} }

// setOf returns the kind of a list whose order does not matter.
func setOf(item kind) kind { return kind{item: &item, set: true} }

// nonEmpty returns the kind of a list with at least one item.
func nonEmpty(k kind) kind { k.nonEmpty = true; return k }

// records returns the kind of a list of mappings, each known by the value of a key.
func records(by string) kind { return kind{records: true, key: by} }

// section returns the kind of a mapping with its own rows.
func section() kind { return kind{} }

func anything() kind {
	return kind{schema: schema{}, check: func(*document.Value) string { return "" }}
}

// anyScalar returns the kind of a single value, whatever its type.
func anyScalar() kind {
	return kind{schema: schema{"not": schema{"type": []string{"object", "array"}}}, check: func(v *document.Value) string {
		return unless(v.Kind == document.Scalar && !v.IsNull(), "must be a single value")
	}}
}

func version() kind {
	msg := fmt.Sprintf("must be %d", Version)
	return kind{required: msg, schema: schema{"const": Version}, check: func(v *document.Value) string {
		return unless(scalar(v) == int64(Version), msg)
	}}
}

func boolean() kind {
	return kind{schema: schema{"type": "boolean"}, check: func(v *document.Value) string {
		_, ok := scalar(v).(bool)
		return unless(ok, "must be true or false"+yamlBoolHint(v, "; %s is a text"))
	}}
}

// integer returns the kind of a whole number.
func integer(low, high int64) kind {
	return kind{schema: schema{"type": "integer", "minimum": low, "maximum": high}, check: func(v *document.Value) string {
		n, ok := scalar(v).(int64)
		return unless(ok && low <= n && n <= high, fmt.Sprintf("must be a whole number from %d to %d", low, high))
	}}
}

// positiveNumber returns the kind of a number above 0 and below a limit, which may be 0 for none.
func positiveNumber(children float64) kind {
	msg, limits := "must be a number above 0", schema{"type": "number", "exclusiveMinimum": 0}
	if children > 0 {
		msg += fmt.Sprintf(" and below %v", children)
		limits["exclusiveMaximum"] = children
	}
	return kind{schema: limits, check: func(v *document.Value) string {
		n, ok := number(v)
		return unless(ok && n > 0 && (children == 0 || n < children), msg)
	}}
}

// enum returns the kind of a value that is one of several words.
func enum(words ...string) kind {
	last := len(words) - 1
	msg := "must be " + strings.Join(words[:last], ", ") + " or " + words[last]
	return kind{schema: schema{"enum": words}, check: func(v *document.Value) string {
		s, ok := scalar(v).(string)
		return unless(ok && slices.Contains(words, s), msg+yamlBoolHint(v, "; some YAML readers take %s for a truth value"))
	}}
}

// matching returns the kind of a text that matches a whole regular expression.
func matching(expression, msg string) kind {
	expression = "^(?:" + expression + ")$"
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expression) })
	return text(schema{"type": "string", "pattern": expression}, msg, func(s string) bool { return compiled().MatchString(s) })
}

// sshKey returns the kind of a public key. Its options matter, its comment does not. The
// options command and environment may hold passwords, so a document cannot have them.
func sshKey() kind {
	const (
		quoted  = `"(?:[^"\\\r\n]|\\+[^\\\r\n])*"` // \" is a quote in it
		option  = `(?:[a-z0-9-]+|(?:from|principals|permitopen|permitlisten|expiry-time|tunnel)=` + quoted + `)`
		options = option + `(?:,` + option + `)*`
		line    = `(?:(` + options + `)[ \t]+)??((?:ssh-|ecdsa-|sk-)[^\s]*)[ \t]+([^\s]+)(?:[ \t][^\r\n]*)?`
	)
	k := matching(line, `must be one line such as ssh-ed25519 AAAA… name; it may begin with options such as from="…", but not with command= or environment=`)
	parts := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("^" + line + "$") })
	k.normalize = func(s string) string {
		s = strings.TrimSpace(s)
		if found := parts().FindStringSubmatch(s); found != nil {
			return strings.TrimSpace(strings.Join(found[1:], " "))
		}
		return s
	}
	return k
}

// text returns the kind of a text for which ok returns true. The message does not repeat
// the value, which may be a secret in the wrong place.
func text(s schema, msg string, ok func(string) bool) kind {
	return kind{schema: s, check: func(v *document.Value) string {
		switch {
		case v.Kind != document.Scalar || !ok(v.Text):
			return msg + yamlBoolHint(v, "; some YAML readers take %s for a truth value")
		case v.IsString():
			return ""
		}
		return "must be in double quotes" + yamlBoolHint(v, ": some YAML readers take a plain %s for a truth value")
	}}
}

// skipOr returns the kind of a value that may also be the word skip.
func skipOr(k kind, msg string) kind {
	k = either(matching("[Ss][Kk][Ii][Pp]", msg), k)
	k.normalize = lower
	return k
}

// either returns the kind of a value that may have one of two kinds.
func either(k, other kind) kind {
	return kind{secretRef: other.secretRef, schema: schema{"anyOf": []schema{k.schema, other.schema}}, check: func(v *document.Value) string {
		if other.check(v) == "" {
			return ""
		}
		return k.check(v)
	}}
}

// secret returns the kind of a reference to a secret: a mapping with only the key file or,
// if generate is set, only the key generate.
func secret(file kind, generate bool) kind {
	keys, msg := schema{"file": file.schema}, "must have only the key file"
	if generate {
		keys["generate"], msg = schema{"const": true}, "exactly one of file, generate is required"
	}
	return kind{
		secretRef: true,
		schema:    schema{"type": "object", "properties": keys, "additionalProperties": false, "minProperties": 1, "maxProperties": 1},
		check: func(v *document.Value) string {
			switch {
			case v.Kind != document.Mapping:
				return "must be a mapping: the secret itself does not belong here"
			case len(v.Entries) != 1 || keys[v.Entries[0].Key.Text] == nil:
				return msg
			case v.Entries[0].Key.Text == "generate":
				return unless(scalar(v.Entries[0].Value) == true, "generate must be true")
			}
			return unless(file.check(v.Entries[0].Value) == "", "file "+file.check(v.Entries[0].Value))
		},
	}
}

// comparable returns the form of a value, or of each item of a list.
func (k kind) comparable(value any) any {
	form := k.normalize
	if k.item != nil {
		form = k.item.normalize
	}
	if form == nil {
		form = strings.TrimSpace
	}
	switch value := value.(type) {
	case string, bool, int64, float64:
		return form(fmt.Sprint(value)) // so 3306 equals "3306", and 2.0 equals 2
	case []string:
		seen, items := map[string]bool{}, []string(nil)
		for _, item := range value {
			if item = form(item); !seen[item] {
				seen[item], items = true, append(items, item)
			}
		}
		if k.set {
			slices.Sort(items)
		}
		if items != nil {
			return items
		}
		return nil
	}
	return value
}

func unless(ok bool, msg string) string {
	if ok {
		return ""
	}
	return msg
}

// yamlBoolHint formats a plain yes, no, on or off, which is a text in YAML 1.2 and a truth value
// in YAML 1.1. It returns "" for other values.
func yamlBoolHint(v *document.Value, format string) string {
	if v.Kind != document.Scalar || v.Tag != "!!str" || v.IsString() {
		return ""
	}
	return fmt.Sprintf(format, v.Text)
}

// scalar returns the value of a scalar, or nil for other nodes.
func scalar(v *document.Value) any {
	if v == nil || v.Kind != document.Scalar {
		return nil
	}
	value, _ := v.Scalar()
	return value
}

func number(v *document.Value) (n float64, ok bool) {
	switch n := scalar(v).(type) {
	case int64:
		return float64(n), true
	case float64:
		return n, true
	}
	return 0, false
}

// lower returns the form of names and words: lower case, without trailing dots.
func lower(s string) string { return strings.ToLower(strings.TrimRight(strings.TrimSpace(s), ".")) }
