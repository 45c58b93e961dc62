package kata

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// FieldError describes an invalid field in an annotation.
type FieldError struct {
	Field  string // the field's name in the JSON, such as restartService
	Reason string // what is wrong; an invalid value is quoted, and shortened if it is long
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Reason }

// field is a string field of an annotation, together with its validation rule. The KataConfig CRD repeats the rules for
// the fields of Ref, so change both together.
type field struct {
	name    string
	value   *string
	maxLen  int // bytes
	pattern string
	message string
}

// unit returns a field that holds the name of a systemd service. The rule rejects a template without an instance, such
// as a@.service, because systemd cannot start one.
func unit(name string, value *string) field {
	return field{
		name:    name,
		value:   value,
		maxLen:  255,
		pattern: `^[A-Za-z0-9._][A-Za-z0-9._-]*(@[A-Za-z0-9@._-]+)?\.service$`,
		message: "is not a systemd service name such as k0sworker.service: use letters, digits and @ . _ -, and do not begin with -, at most 255 characters",
	}
}

// invalid returns an error for each field that breaks its rule.
func invalid(fields []field) []*FieldError {
	var errs []*FieldError
	for _, f := range fields {
		if len(*f.value) > f.maxLen || !compiled(f.pattern).MatchString(*f.value) {
			errs = append(errs, &FieldError{f.name, quote(*f.value) + " " + f.message})
		}
	}

	return errs
}

// patterns caches the compiled regular expressions by their source, because the controller parses the annotations of
// every Node.
var patterns sync.Map //nolint:gochecknoglobals // a cache of constants

func compiled(pattern string) *regexp.Regexp {
	re, ok := patterns.Load(pattern)
	if !ok {
		re, _ = patterns.LoadOrStore(pattern, regexp.MustCompile(pattern))
	}

	return re.(*regexp.Regexp)
}

// join returns the errors as one, or nil.
func join(errs []*FieldError) error {
	all := make([]error, len(errs))
	for i, err := range errs {
		all[i] = err
	}

	return errors.Join(all...)
}

// quote quotes a value for a message, and shortens a long one.
func quote(s string) string {
	const maxLen = 64
	if len(s) > maxLen {
		return fmt.Sprintf("%q…", s[:maxLen])
	}

	return fmt.Sprintf("%q", s)
}

// maxText is the maximum length of an annotation in bytes. A valid annotation without unknown fields is much shorter.
const maxText = 16 << 10

// parseRecord parses the JSON text of a versioned annotation into fields, and validates them. If
// its formatVersion is too new for this build, the error wraps ErrNewerFormat.
func parseRecord(text string, fields []field) error {
	// Check the version first, because a newer record may have other fields and limits, and must
	// not be reported as malformed.
	var header struct {
		Version int `json:"formatVersion"`
	}

	_ = json.Unmarshal([]byte(text), &header) // the checks below report malformed JSON and a missing version

	if header.Version > FormatVersion {
		return fmt.Errorf("%w (format version %d, this build reads up to %d): upgrade Keel",
			ErrNewerFormat, header.Version, FormatVersion)
	}

	if err := parse(text, fields); err != nil {
		return err
	}

	if header.Version < 1 {
		return &FieldError{Field: "formatVersion", Reason: "must be a positive integer"}
	}

	return nil
}

// parse reads a JSON object into the given fields, and checks their rules. Each field must be present as a string.
// Names are case-sensitive, unlike in json.Unmarshal. Other members of the object are ignored.
func parse(text string, fields []field) error {
	given, err := readObject(text)
	if err != nil {
		return err
	}

	var errs []*FieldError
	for _, f := range fields {
		value, found := given[f.name]
		text, isString := value.(string)
		switch {
		case !found:
			errs = append(errs, &FieldError{f.name, "is missing"})
		case !isString:
			errs = append(errs, &FieldError{f.name, "must be a string"})
		}

		*f.value = text
	}

	if len(errs) == 0 {
		errs = invalid(fields)
	}

	return join(errs)
}

// readObject returns the members of a JSON object. Unlike json.Unmarshal, it rejects a repeated name.
func readObject(text string) (map[any]any, error) {
	if len(text) > maxText {
		return nil, fmt.Errorf("the value has %d bytes, but the limit is %d", len(text), maxText)
	}
	if !json.Valid([]byte(text)) {
		return nil, errors.New("the value is not JSON, or has text after it")
	}

	decoder := json.NewDecoder(strings.NewReader(text))
	if start, err := decoder.Token(); err != nil || start != json.Delim('{') {
		return nil, errors.Join(errors.New("the value is not a JSON object"), err)
	}

	members := map[any]any{}
	for decoder.More() {
		name, err := decoder.Token()
		if err != nil {
			return nil, err
		}

		if _, repeated := members[name]; repeated {
			return nil, &FieldError{quote(fmt.Sprint(name)), "is duplicated"}
		}

		var value any
		if err := decoder.Decode(&value); err != nil {
			return nil, err
		}

		members[name] = value
	}

	return members, nil
}
