package packages

import (
	"context"
	"regexp"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// Snapshot implements handler.Restorer. It has no version, so pruning never upgrades or downgrades.
func (h Handler) Snapshot(ctx context.Context, req handler.Request) (handler.Snapshot, error) {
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

	snapshot := handler.Snapshot(req.Params)
	if found[0].Present {
		snapshot["hold"] = strconv.FormatBool(found[0].Held)
	} else {
		snapshot["ensure"] = "absent"
	}

	return snapshot, nil
}

// neededByOthers matches how the package managers refuse to remove a dependency.
var neededByOthers = regexp.MustCompile(`(?i)depends on|dependency problems|needed by|required by`)

// Restore implements handler.Restorer. Packages are removed together, because they may need each other.
func (h Handler) Restore(ctx context.Context, c handler.Call, snapshots []handler.Snapshot) error {
	var added []string

	for _, snapshot := range snapshots {
		if snapshot.Absent() {
			added = append(added, snapshot["name"])
			continue
		}

		c.Params = snapshot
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
		"hold":    releaseHold(ctx, h, c.Request, snapshots),
		"manager": snapshots[0]["manager"],
	})

	_, err := h.Ensure(ctx, c)
	if err != nil && !mustWait(err) && neededByOthers.MatchString(err.Error()) {
		return &handler.KeptError{Reason: "other packages need it"}
	}

	return err
}

// releaseHold returns "false" if one of the packages is held, and otherwise "": not every manager has holds.
func releaseHold(ctx context.Context, h Handler, req handler.Request, snapshots []handler.Snapshot) string {
	for _, snapshot := range snapshots {
		req.Params = snapshot

		if now, err := h.Snapshot(ctx, req); err == nil && now["hold"] == "true" {
			return "false"
		}
	}

	return ""
}
