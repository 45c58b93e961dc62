package drift

import (
	"context"
	"errors"
	"io/fs"
	"strconv"
	"strings"
)

// Path names one field. A segment may contain dots. String joins the segments with dots
// for display; do not split that text.
type Path []string

func (p Path) String() string { return strings.Join(p, ".") }

// Covers reports whether q is p or below it. The empty path covers all paths.
func (p Path) Covers(q Path) bool {
	if len(p) > len(q) {
		return false
	}

	for i, s := range p {
		if q[i] != s {
			return false
		}
	}

	return true
}

// overlaps reports whether one of the paths covers the other.
func (p Path) overlaps(q Path) bool { return p.Covers(q) || q.Covers(p) }

// key returns the path as a map key. Unlike String, it distinguishes {"a.b"} from {"a", "b"}.
func (p Path) key() string {
	key := make([]byte, 0, 64) // on the stack
	for _, s := range p {
		key = strconv.AppendInt(key, int64(len(s)), 10)
		key = append(key, ':')
		key = append(key, s...)
	}

	return string(key)
}

// Field is one named value of a State. Value must be nil (absent), a string, bool, int64, float64, []string, Secret,
// Unknown, Skip or Mismatch. Canon converts other types to these, or reports a bug.
type Field struct {
	Path  Path
	Value any
	// Display, if set, replaces Value in output. Example: the spec says "2001:DB8::1",
	// and Value has the normalised form that is compared.
	Display any
	// Note, on an observed field, warns that fixing its drift could destroy data. If the field has drifted, Compare
	// copies the note to the Finding, and the engine refuses every step that writes the field.
	Note string
	// Conflict is set if Note is about something that is in the way, rather than about something that is missing. A dry
	// run then knows that installing a package will not help.
	Conflict bool
	// Hint, on an observed field, helps to understand its drift. Unlike Note, it does
	// not prevent a correction. The hint of a skipped field is shown even if the target is in sync.
	Hint string
}

// display returns the value for output.
func (f Field) display() any {
	if f.Display != nil {
		return Canon(f.Display)
	}
	return Canon(f.Value)
}

// State is the list of a target's fields, either as declared or as observed. The fields are in the order in which the
// document declares them, or in which they were observed.
type State []Field

// Kinds of Unknown.
const (
	Permission  = "permission"  // not allowed to read
	Absent      = "absent"      // the source does not exist
	Unset       = "unset"       // not configured yet; the only kind that a step may write
	Malformed   = "malformed"   // the source exists and is invalid
	Offline     = "offline"     // only observable on a running system
	Timeout     = "timeout"     // no response in time
	Unsupported = "unsupported" // not observable on this system or by this handler
	Bug         = "bug"         // a bug in Keel
)

// Unknown is the placeholder, in an observed State, for a field or a group of fields that could not be read. Reason is
// shown to the operator. Kind classifies the cause, such as Malformed or Bug.
type Unknown struct {
	Kind   string
	Reason string
}

// Skip is a field value that means "do not compare this field, or the fields below it". Value is
// the declared value, for display only. Withhold hides both the declared and the observed value.
// Skip belongs in a declared State; an observed State may use it only for undeclared fields.
type Skip struct {
	Value    any
	Reason   string
	Withhold bool
}

// Mismatch is the placeholder, in an observed State, for a field that is known to differ from its declaration although
// its value is not known. A dry run uses it for a field that an earlier step would change. Description is shown in the
// place of the value.
type Mismatch struct{ Description string }

// UnknownFrom converts the error of a failed observation to an Unknown. The error must not be nil. If it matches none
// of the known kinds, the kind is Malformed.
func UnknownFrom(err error) Unknown {
	u := Unknown{Kind: Malformed, Reason: err.Error()}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		u.Kind = Absent
	case errors.Is(err, fs.ErrPermission):
		u.Kind = Permission
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		u.Kind = Timeout
	}

	return u
}
