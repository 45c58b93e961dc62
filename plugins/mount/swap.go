package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// swapTimeout is long enough for swapoff to read a large swap area back into memory.
const swapTimeout = 15 * time.Minute

// Swap is the handler that manages one swap area, or turns all swap off.
type Swap struct{ handler.AlwaysReversible }

// Name returns "swap".
func (Swap) Name() string { return "swap" }

// Params lists the parameters.
func (Swap) Params() []handler.Param {
	return []handler.Param{
		{
			Name: "path",
			Kind: "path",
			Help: `A file or device that mkswap has formatted. Omit it with ensure: absent to turn off all swap.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent",
			Default: "present",
			Help:    `Whether the swap space is in use, now and at boot. With absent, the swap file is not deleted.`,
		},
	}
}

// Describe reports that the resource manages a swap area, and shares /etc/fstab with other
// resources. A resource that turns off all swap conflicts with any resource for a single swap area.
func (Swap) Describe(params map[string]string) handler.Resource {
	// The conflict arises because "all" claims /proc/swaps exclusively, whereas single areas share
	// it.
	areas := handler.Shared("/proc/swaps")

	name, isSingle := params["path"]
	if !isSingle {
		name = "all"
		areas = handler.Path("/proc/swaps")
	}

	return handler.Manages(handler.Object{
		ID:     handler.Claim{Kind: "swap", Name: name},
		Also:   []handler.Claim{areas, handler.Shared(fstabPath)},
		Absent: params["ensure"] == "absent",
		Live:   true,
	})
}

// Validate reports every missing or invalid parameter.
func (Swap) Validate(params map[string]string) error {
	_, err := readSwap(&handler.Values{Params: params, Raw: true})
	return err
}

type swap struct {
	path   string // empty means all swap areas
	absent bool
}

func readSwap(v *handler.Values) (swap, error) {
	s := swap{path: v.Path("path"), absent: v.Absent()}
	if cmp.Or(v.Params["ensure"], "present") == "present" {
		v.Required("path", "/swapfile")
	}

	return s, v.Err()
}

// Observe returns the field "fstab" for the entries in /etc/fstab, and "live" for the running system.
func (Swap) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	s, err := readSwap(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	o, _, err := s.observe(ctx, req)
	return o.declared, o.observed, err
}

// observe compares fstab and the running system with the declaration. It also returns the priority of each active swap
// area that the declaration covers, by path.
func (s swap) observe(ctx context.Context, req handler.Request) (o observation, active map[string]string, err error) {
	booted, err := isBooted(req.Files)
	if err != nil {
		return o, nil, err
	}

	table, err := readFstab(req.Files)
	if err != nil {
		return o, nil, err
	}

	var own []entry
	for _, line := range table.lines {
		if line.entry.fstype != "swap" {
			continue
		}

		ok, err := s.covers(ctx, req, line.entry.source)
		if err != nil {
			return o, nil, err
		}
		if ok {
			own = append(own, line.entry)
		}
	}

	want := &entry{source: s.path, path: "none", fstype: "swap", options: "defaults"}
	state := any("active")
	if s.absent {
		want = nil
		state = nil
	} else if len(own) > 0 && !own[0].has("noauto") {
		want = &own[0] // keep the existing entry, with its spelling and priority
	}

	o = observeFstab(req.Files, table, func(e entry) bool { return slices.Contains(own, e) }, want)
	var live drift.Field
	if booted {
		active, err = s.active(ctx, req)
		if err != nil {
			live.Value = drift.UnknownFrom(err)
		} else if len(active) > 0 {
			live.Value = "active"
			live.Hint = handler.Listed(slices.Sorted(maps.Keys(active)))
		}
	}

	o.addLive(booted, state, live)

	// Turning off all swap needs no check of paths. A symlink could only lead swapoff to another area, which must be
	// turned off too.
	if s.path != "" && o.needsPaths(s.absent) {
		o.refuse(req.Files.CheckFixed(s.path))
	}

	return o, active, nil
}

// areas returns the paths to pass to swapon or swapoff: the declared path, or the active areas if swap is declared
// absent.
func (s swap) areas(active map[string]string) []string {
	if s.absent {
		return slices.Sorted(maps.Keys(active))
	}

	return []string{s.path}
}

// covers reports whether a path, or a tag such as UUID=…, refers to the declared swap area. A declaration without a
// path covers every area.
func (s swap) covers(ctx context.Context, req handler.Request, source string) (_ bool, err error) {
	if s.path == "" || source == s.path {
		return true, nil
	}

	if !strings.HasPrefix(source, "/") {
		if !strings.HasPrefix(s.path, "/dev/") {
			return false, nil
		}

		source, err = query(ctx, req.Query, "findfs", source)
		if exit, ok := errors.AsType[*command.ExitError](err); ok && exit.Code == 1 {
			return false, nil // no device has the tag
		}

		if err != nil {
			return false, err
		}
	}

	realSource, sourceErr := req.Files.Resolve(source)
	realPath, pathErr := req.Files.Resolve(s.path)
	if host.IsMissing(sourceErr) || host.IsMissing(pathErr) {
		return false, nil
	}

	return realSource == realPath, cmp.Or(sourceErr, pathErr)
}

func (s swap) active(ctx context.Context, req handler.Request) (areas map[string]string, err error) {
	out, err := query(ctx, req.Query, "swapon", "--show=NAME,PRIO", "--noheadings", "--raw")
	if err != nil {
		return nil, err
	}

	areas = map[string]string{}
	for line := range strings.Lines(out) {
		escaped, priority, _ := strings.Cut(strings.TrimSpace(line), " ")
		name, err := strconv.Unquote(`"` + strings.ReplaceAll(escaped, `"`, `\"`) + `"`) // --raw writes \x20
		if err != nil {
			return nil, fmt.Errorf("unexpected output of swapon: %.100q", escaped)
		}

		ok, err := s.covers(ctx, req, name)
		if err != nil {
			return nil, err
		}
		if ok {
			areas[name] = priority
		}
	}

	return areas, nil
}

// Ensure turns the swap areas on or off, and then updates fstab.
func (Swap) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	s, err := readSwap(c.Values())
	if err != nil {
		return false, err
	}
	if err := ctx.Err(); err != nil {
		return false, err
	}

	c.Query = c.Run // bypass the query cache
	o, priorities, err := s.observe(ctx, c.Request)
	if err != nil {
		return false, err
	}
	if err := o.report().Refusal(); err != nil {
		return false, err
	}

	if o.live().Verdict == drift.Drift {
		program := "swapoff"
		undo := undoSwapoff
		redo := undoSwapon

		if !s.absent {
			program = "swapon"
			undo, redo = redo, undo
		}

		for _, area := range s.areas(priorities) {
			err := c.RecordCommand(ctx, handler.Command{
				Do:    []string{"sh", "-ec", redo, area, "-1"},
				Undo:  []string{"sh", "-ec", undo, area, priorities[area]},
				Paths: []string{area},
			})
			if err != nil {
				return changed, err
			}
			if err := change(ctx, c.Run, swapTimeout, program, "--", area); err != nil {
				return changed, err
			}

			changed = true
		}
	}

	wrote, err := o.fstab.write(ctx, c.Tree)
	return changed || wrote, err
}
