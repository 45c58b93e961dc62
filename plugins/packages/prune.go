package packages

import (
	"context"
	"regexp"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// Capture implements handler.Restorer. The captured state does not include a package's version, so pruning never
// upgrades or downgrades.
func (h Handler) Capture(ctx context.Context, req handler.Request) (handler.ObjectState, error) {
	identity := map[string]string{"name": req.Params["name"], "manager": req.Params["manager"]}
	req.Params = handler.Replace(nil, identity)

	c, err := h.client(ctx, req)
	if err != nil {
		return nil, err
	}

	found, err := c.observe(ctx, req)
	if err != nil {
		return nil, err
	}

	state := handler.ObjectState(req.Params)
	if found[0].Present {
		state["hold"] = strconv.FormatBool(found[0].Held)
	} else {
		state["ensure"] = "absent"
	}

	return state, nil
}

// neededByOthers matches how the package managers refuse to remove a dependency.
var neededByOthers = regexp.MustCompile(`(?i)depends on|dependency problems|needed by|required by`)

// Restore implements handler.Restorer. Packages are removed together, because they may need each other.
func (h Handler) Restore(ctx context.Context, c handler.Call, states []handler.ObjectState) error {
	var added []string

	for _, state := range states {
		if state.Absent() {
			added = append(added, state["name"])
			continue
		}

		c.Params = state
		if _, err := h.Ensure(ctx, c); err != nil {
			return err
		}
	}

	if len(added) == 0 {
		return nil
	}

	c.Params = handler.Replace(nil, map[string]string{
		"names":   strings.Join(added, " "),
		"ensure":  "absent",
		"hold":    releaseHold(ctx, h, c.Request, states),
		"manager": states[0]["manager"],
	})

	_, err := h.Ensure(ctx, c)
	if err != nil && !mustWait(err) && neededByOthers.MatchString(err.Error()) {
		return &handler.KeptError{Reason: "other packages need it"}
	}

	return err
}

// releaseHold returns "false" if one of the packages is held, and otherwise "": not every manager has holds.
func releaseHold(ctx context.Context, h Handler, req handler.Request, states []handler.ObjectState) string {
	for _, state := range states {
		req.Params = state

		if now, err := h.Capture(ctx, req); err == nil && now["hold"] == "true" {
			return "false"
		}
	}

	return ""
}
