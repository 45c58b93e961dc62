package kernel

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// defaultSentinel is the file that Debian and Ubuntu packages create to ask for a reboot.
const defaultSentinel = "/run/reboot-required"

// Reboot is the handler that reports drift when the system asks for a reboot, as with /run/reboot-required. It
// changes nothing itself: a rollout with the disruption Reboot reboots the node.
type Reboot struct{ handler.AlwaysReversible }

// Name returns "reboot".
func (Reboot) Name() string { return "reboot" }

// Params lists the parameters.
func (Reboot) Params() []handler.Param {
	return []handler.Param{
		{Name: "ifExists", Kind: "path", Default: defaultSentinel, Help: "The file whose existence means that a " +
			"reboot is needed. The file must disappear during the reboot."},
		{
			Name: "unless",
			Kind: "string",
			Help: `Instead of the file: a read-only script that exits with 1 if a reboot is needed and with 0 if not, such as "needs-restarting -r".`,
		},
	}
}

// Describe returns no objects, because the handler changes nothing on the machine.
func (Reboot) Describe(map[string]string) handler.Resource {
	return handler.Resource{Step: "reboot, as the system's updater asks"}
}

// Validate reports every invalid parameter.
func (Reboot) Validate(params map[string]string) error {
	_, err := readRebootRequest(&handler.Values{Params: params, Raw: true})
	return err
}

// A rebootRequest says how to detect that an updater asks for a reboot: by a sentinel file, or by a script. If the
// script is set, the file is ignored.
type rebootRequest struct {
	sentinel string
	script   string
}

func readRebootRequest(v *handler.Values) (rebootRequest, error) {
	r := rebootRequest{sentinel: defaultSentinel}
	r.script, _ = v.Get("unless")

	if file, ok := v.Get("ifExists"); ok {
		r.sentinel = file
	}

	if !path.IsAbs(r.sentinel) || path.Clean(r.sentinel) != r.sentinel {
		v.Fail("ifExists", "%s must be a clean absolute path", v.Show(r.sentinel))
	}
	if v.Params["ifExists"] != "" && v.Params["unless"] != "" {
		v.Fail("unless", "cannot be combined with ifExists")
	}

	return r, v.Err()
}

func (r rebootRequest) isPending(ctx context.Context, req handler.Request) (bool, error) {
	if r.script == "" {
		_, err := req.Files.Lstat(r.sentinel)
		if host.IsMissing(err) {
			return false, nil
		}

		return err == nil, err
	}

	script := command.Cmd{Argv: []string{"sh", "-e"}, Stdin: []byte(r.script), Query: true, Timeout: time.Minute}
	_, err := req.Query.Run(ctx, script)

	switch exit, exited := errors.AsType[*command.ExitError](err); {
	case !exited:
		return false, err
	case exit.Code == 1:
		return true, nil
	default:
		return false, fmt.Errorf("unless: exit status %d, which is neither 0 nor 1", exit.Code)
	}
}

// Observe reports whether a reboot is pending.
func (Reboot) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	r, err := readRebootRequest(req.Values())
	if err != nil {
		return nil, nil, err
	}

	var found any

	found, err = r.isPending(ctx, req)
	if err != nil {
		found = drift.UnknownFrom(err)
	}

	field := drift.Path{"pending"}

	return drift.State{{Path: field, Value: false}}, drift.State{{Path: field, Value: found}}, nil
}

// Ensure returns a *handler.RebootRequiredError while a reboot is pending.
func (Reboot) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	r, err := readRebootRequest(c.Values())
	if err != nil {
		return false, err
	}

	if pending, err := r.isPending(ctx, c.Request); !pending {
		return false, err
	}

	return false, &handler.RebootRequiredError{Reason: "the system's updater has asked for it"}
}
