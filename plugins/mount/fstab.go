// Package mount implements the handlers for mounts and swap on Linux. [Handler] manages a mount point, and [Swap]
// manages swap areas. Both change the running system first, and then /etc/fstab.
//
// Package plugins/all registers the handlers, and package nodeconfig calls them for the resources of a NodeConfig.
package mount

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

const fstabPath = host.FstabPath

// An entry holds the first four fields of a line of fstab(5), unescaped.
type entry struct {
	source  string
	path    string
	fstype  string
	options string
}

func (e entry) String() string {
	escape := strings.NewReplacer(" ", `\040`, `\`, `\134`).Replace
	return escape(e.source) + " " + escape(e.path) + " " + e.fstype + " " + e.options
}

// summary describes what is mounted, without the options.
func (e entry) summary() string { return e.source + " (" + e.fstype + ")" }

type line struct {
	text  string // with its newline
	entry entry  // zero for a comment
	tail  string // the dump and pass fields
}

// An fstab is a parsed /etc/fstab. An edit preserves the lines that it does not concern.
type fstab struct {
	original []byte // nil if the file does not exist
	lines    []line
}

func readFstab(files *host.View) (*fstab, error) {
	content, err := files.Read(fstabPath, 4<<20)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	return parseFstab(content)
}

func parseFstab(content []byte) (*fstab, error) {
	f := &fstab{original: content}
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\134`, `\`).Replace

	notNumber := func(s string) bool {
		_, err := strconv.Atoi(s)
		return err != nil
	}

	for text := range strings.Lines(string(content)) {
		fields := strings.Fields(text)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			f.lines = append(f.lines, line{text: text})
			continue
		}

		if len(fields) == 3 {
			fields = append(fields, "defaults")
		}

		// The fifth and sixth fields, dump and pass, are optional numbers.
		if len(fields) < 4 || slices.ContainsFunc(fields[4:min(6, len(fields))], notNumber) {
			return nil, fmt.Errorf("%s: line %d is not a valid entry: correct it; findmnt --verify checks the file",
				fstabPath, len(f.lines)+1)
		}

		f.lines = append(f.lines, line{
			text: text,
			entry: entry{
				source:  unescape(fields[0]),
				path:    unescape(fields[1]),
				fstype:  fields[2],
				options: fields[3],
			},
			tail: strings.Join(fields[4:], " "),
		})
	}

	return f, nil
}

// set replaces the first fstab entry that match accepts with want, and comments out any further
// matches. The replaced line keeps its last two columns (dump and pass). If nothing matches, want
// is appended.
func (f *fstab) set(match func(entry) bool, want entry) {
	i := slices.IndexFunc(f.lines, func(l line) bool { return match(l.entry) })
	if i < 0 {
		i = len(f.lines)
		if i > 0 && !strings.HasSuffix(f.lines[i-1].text, "\n") {
			f.lines[i-1].text += "\n"
		}

		f.lines = append(f.lines, line{tail: "0 0"})
	}

	kept := f.lines[i]
	if kept.entry != want {
		kept.entry = want
		kept.text = strings.TrimSpace(want.String()+" "+kept.tail) + "\n"
	}

	f.disable(match)
	f.lines[i] = kept
}

// disable comments out the entries that match, so that an operator can restore them.
func (f *fstab) disable(match func(entry) bool) {
	for i, l := range f.lines {
		if match(l.entry) {
			f.lines[i] = line{text: "# " + l.text}
		}
	}
}

func (f *fstab) content() string {
	var b strings.Builder
	for _, l := range f.lines {
		b.WriteString(l.text)
	}

	return b.String()
}

func (f *fstab) edited() bool { return f.content() != string(f.original) }

func (f *fstab) attr() host.Attr {
	if f.original == nil {
		return host.Attr{Last: host.Follow, Fresh: 0o644, Parents: 0o755, Shared: true}
	}
	return host.Attr{Last: host.Follow, Base: f.original}
}

func (f *fstab) write(ctx context.Context, tree *host.Tree) (changed bool, err error) {
	if !f.edited() {
		return false, nil
	}
	return tree.Put(ctx, fstabPath, strings.NewReader(f.content()), f.attr())
}

// An observation compares a mount or swap area with its declaration.
type observation struct {
	fstab    *fstab // with the declaration applied in memory
	isListed bool   // whether fstab already has an entry for the mount point or swap area
	declared drift.State
	observed drift.State
}

// observeFstab compares the fstab entries that match accepts with want, which is nil if there must
// be none. It also corrects f in memory. A differing entry is reported only by its line number,
// because mount options can contain passwords.
func observeFstab(files *host.View, f *fstab, match func(entry) bool, want *entry) observation {
	declared := drift.Field{Path: drift.Path{"fstab"}}
	observed := declared

	i := slices.IndexFunc(f.lines, func(l line) bool { return match(l.entry) })
	if i >= 0 {
		observed.Value = fmt.Sprintf("the entry in line %d", i+1)
	}

	if want == nil {
		f.disable(match)
	} else {
		f.set(match, *want)
		declared.Value = want.String()
	}

	if !f.edited() {
		observed = declared
	} else if err := files.CanPut(fstabPath, []byte(f.content()), f.attr()); err != nil {
		observed.Note = err.Error()
	}

	return observation{fstab: f, isListed: i >= 0, declared: drift.State{declared}, observed: drift.State{observed}}
}

// addLive records the declared and the actual state of the running system's mount or swap area,
// under the field name "live". If booted is false, the two are not compared.
func (o *observation) addLive(booted bool, declared any, observed drift.Field) {
	if !booted {
		declared = drift.Skip{Value: declared, Reason: "this root is not booted"}
	}

	observed.Path = drift.Path{"live"}
	o.declared = append(o.declared, drift.Field{Path: observed.Path, Value: declared})
	o.observed = append(o.observed, observed)
}

func (o observation) report() drift.Report {
	return drift.Compare(o.declared, o.observed)
}

func (o observation) live() drift.Finding { return o.report()[1] }

// isBooted reports whether the root belongs to a running Linux system.
func isBooted(files *host.View) (bool, error) {
	if _, err := files.Stat("/etc/rc.subr"); err == nil {
		return false, errors.New("this handler supports only Linux, and this root is FreeBSD")
	}

	_, err := files.Stat("/proc/sys/kernel")
	if host.IsMissing(err) {
		return false, nil
	}

	return err == nil, err
}

func query(ctx context.Context, r command.Runner, argv ...string) (string, error) {
	out, err := r.Run(ctx, command.Cmd{Argv: argv, Query: true, Live: true})
	return strings.TrimSpace(string(out)), err
}

// change runs a util-linux command that changes the running system. The error is based on the command's own message,
// which already names the program and the mount point or device.
func change(ctx context.Context, r command.Runner, timeout time.Duration, argv ...string) error {
	_, err := r.Run(ctx, command.Cmd{Argv: argv, Live: true, Timeout: timeout})
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		return command.Diagnosed(err, exit.Stderr, argv[0]+" failed; "+fstabPath+" is unchanged")
	}

	return err
}
