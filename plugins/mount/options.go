package mount

import (
	"context"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

// flagPairs returns the pairs of opposite options that every file system supports and that a remount can change. The
// kernel always shows the first option of a pair when it is set, so its absence implies the second.
func flagPairs() [][]string {
	return [][]string{
		{"ro", "rw"},
		{"nosuid", "suid"},
		{"nodev", "dev"},
		{"noexec", "exec"},
		{"noatime", "atime"},
		{"nodiratime", "diratime"},
		{"nosymfollow", "symfollow"},
	}
}

// missingOptions returns the declared options that are certainly not in effect on the given mount, which is the topmost
// one at the path. It checks only the size of a tmpfs, and the flags that every file system supports, such as ro and rw
// (see flagPairs).
func (m mount) missingOptions(top entry) (missing []string) {
	options := strings.Split("rw,"+m.options, ",")
	slices.Reverse(options) // the last one wins

	for _, pair := range flagPairs() {
		i := slices.IndexFunc(options, func(o string) bool { return slices.Contains(pair, o) })
		if i < 0 {
			continue
		}

		restriction := pair[0]
		wanted := options[i] == restriction

		if top.has(restriction) != wanted {
			missing = append(missing, options[i])
		}
	}

	if m.isCompared("size", top) && m.tmpfsPages() != top.tmpfsPages() {
		missing = append(missing, "size="+m.value("size"))
	}

	return missing
}

// value returns the value of the last option of the form name=value, or "" if there is none.
func (e entry) value(name string) (value string) {
	for option := range strings.SplitSeq(e.options, ",") {
		if text, ok := strings.CutPrefix(option, name+"="); ok {
			value = text
		}
	}

	return value
}

// tmpfsPages returns the size of a tmpfs in pages. It returns 0 for another file system, or if the size is not
// absolute, as in size=50%. See tmpfs(5).
func (e entry) tmpfsPages() float64 {
	size := strings.ToLower(e.value("size"))
	digits := strings.TrimRight(size, "kmgt")

	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || e.fstype != "tmpfs" {
		return 0
	}

	exponent := slices.Index([]string{"", "k", "m", "g", "t"}, size[len(digits):])

	return math.Ceil(float64(n) * math.Pow(1024, float64(exponent)) / float64(os.Getpagesize()))
}

// isCompared reports whether a mount option needs no "not verified" notice. Either Keel checks it
// against the active mount top, like ro, or the kernel never sees it, like nofail.
func (m mount) isCompared(option string, top entry) bool {
	name, _, _ := strings.Cut(option, "=")
	forPrograms := []string{"defaults", "auto", "nofail", "_netdev", "bind", "rbind", "loop", "comment"}

	switch {
	case slices.Contains(forPrograms, name), strings.HasPrefix(strings.ToLower(name), "x-"):
		return true
	case name == "size":
		return m.tmpfsPages() > 0 && top.tmpfsPages() > 0
	default:
		return slices.Contains(slices.Concat(flagPairs()...), option)
	}
}

// addUncompared lists in o the declared mount options that Keel cannot verify, because the kernel
// does not show them. They do not count as drift: file systems omit or respell options that are in
// effect.
func (m mount) addUncompared(ctx context.Context, run command.Runner, o *observation) error {
	if m.options == "defaults" {
		return nil
	}

	top, err := m.find(ctx, run)
	if err != nil {
		return err
	}

	notShown := slices.DeleteFunc(strings.Split(m.options, ","), func(option string) bool {
		return top.has(option) || m.isCompared(option, top)
	})

	if len(notShown) > 0 {
		skip := drift.Skip{Value: strings.Join(notShown, ","), Reason: "the kernel shows " + top.options}
		o.declared = append(o.declared, drift.Field{Path: drift.Path{"options"}, Value: skip})
	}

	return nil
}
