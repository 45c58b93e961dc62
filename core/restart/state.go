package restart

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// properties are the properties that look reads.
const properties = "LoadState,ActiveState,Type,Result,ConditionResult,ConditionTimestampMonotonic,InvocationID,StateChangeTimestampMonotonic,ReloadResult,Job"

// unreached is the error when systemctl is missing, finds no systemd or ignores the
// command.
type unreached struct{ error }

// advise adds to an error how to reach systemd, if that is what failed.
func advise(err error, advice string) error {
	if errors.As(err, new(unreached)) {
		return fmt.Errorf("%w: %s", err, advice)
	}
	return err
}

// otherwise is the advice of callers with exec modes.
const otherwise = "use exec mode nsenter in a privileged pod with hostPID, exec mode direct on the host itself, or keel apply --no-restart for an image"

// state is the state of a unit as systemd reports it.
type state struct {
	load      string // LoadState
	id        string // InvocationID; empty if the unit never ran or was unloaded since
	active    string
	kind      string // Type of a service
	result    string // of its last run
	condition string // ConditionResult of the last start
	judged    bool   // whether conditions were ever checked
	since     string // when a running unit last changed its state; a reload is such a change
	reloaded  string // ReloadResult
	job       bool   // whether systemd is about to start, stop or restart it
}

// newer reports whether the unit was started after the InvocationID old was read.
func (s state) newer(old string) bool { return s.id != "" && s.id != old }

// succeeded reports whether this is a oneshot that finished successfully.
func (s state) succeeded() bool {
	return s.kind == "oneshot" && s.active == "inactive" && s.result == "success"
}

// skipped reports whether systemd did not start the unit because a condition or
// ExecCondition was not met. For systemd that is not a failure.
func (s state) skipped() bool {
	unmet := s.result == "success" && s.judged && s.condition == "no"
	return s.active == "inactive" && (unmet || s.result == "exec-condition")
}

// stopped reports whether the unit exists and nothing of it runs. It is false for a
// oneshot: inactive means finished there, and the work may have to be done again.
func (s state) stopped() bool {
	there := s.load == "loaded" || s.load == "masked"
	return there && s.active == "inactive" && s.kind != "oneshot"
}

// down reports whether the unit exists and has no process to reload.
func (s state) down() bool {
	return s.load != "not-found" && (s.active == "inactive" || s.active == "failed" || s.active == "deactivating")
}

// look reads a unit's current state.
func look(ctx context.Context, run command.Runner, name string) (state, error) {
	said, err := show(ctx, run, []string{"ActiveState", "InvocationID"}, properties, "--", name)
	if err != nil {
		return state{}, err
	}
	s := state{
		load:      said["LoadState"],
		id:        said["InvocationID"],
		active:    said["ActiveState"],
		kind:      said["Type"],
		result:    said["Result"],
		condition: said["ConditionResult"],
		judged:    said["ConditionTimestampMonotonic"] != "" && said["ConditionTimestampMonotonic"] != "0",
		reloaded:  said["ReloadResult"],
		job:       said["Job"] != "" && said["Job"] != "0",
	}
	if s.active == "active" { // else it may still read its previous configuration
		s.since = said["StateChangeTimestampMonotonic"]
	}
	return s, nil
}

// show returns the current values of systemd's properties. If one listed in must is
// missing, systemctl did not reach systemd: an error.
func show(ctx context.Context, run command.Runner, must []string, args ...string) (map[string]string, error) {
	if p, ok := run.(*command.Cache); ok {
		p.Forget() // systemd's state changes without a command of Keel
	}
	out, err := run.Run(ctx, command.Cmd{Argv: append([]string{"systemctl", "show", "-p"}, args...), Query: true})
	if err != nil {
		return nil, explain(err)
	}
	said := parseProperties(string(out))
	for _, key := range must {
		if _, ok := said[key]; !ok {
			// systemctl does so in a chroot, with exit code 0.
			return nil, &stop{unreached{fmt.Errorf("systemctl answers without %s, as it does in a chroot, where it restarts nothing", key)}}
		}
	}
	return said, nil
}

// Show returns properties of units by unit name. A pattern selects units that are not
// inactive.
func Show(ctx context.Context, query command.Runner, properties string, patterns ...string) (map[string]map[string]string, error) {
	const always = "-.slice" // always active
	argv := append([]string{"systemctl", "show", "-p", "Id," + properties, "--", always}, patterns...)
	out, err := query.Run(ctx, command.Cmd{Argv: argv, Query: true})
	if err != nil {
		return nil, advise(explain(err), otherwise)
	}
	units := map[string]map[string]string{}
	for block := range strings.SplitSeq(string(out), "\n\n") {
		said := parseProperties(block)
		units[said["Id"]] = said
	}
	if units[always] == nil {
		return nil, &stop{errors.New("systemctl does not list " + always + ", so it does not reach systemd: " + otherwise)}
	}
	return units, nil
}

// FullName adds the default type to a unit's name, like systemctl.
func FullName(unit string) string {
	types := []string{
		"service", "socket", "timer", "path", "target", "mount", "automount", "swap", "slice", "scope", "device",
	}
	if unit == "" || slices.Contains(types, unit[strings.LastIndexByte(unit, '.')+1:]) {
		return unit
	}
	return unit + ".service"
}

func parseProperties(text string) map[string]string {
	said := map[string]string{}
	for line := range strings.Lines(text) {
		if key, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "="); ok {
			said[key] = value
		}
	}
	return said
}

// explain returns a plainer error if systemctl is missing or finds no systemd.
func explain(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return &stop{unreached{errors.New("the machine's root has no systemctl")}}
	}
	exit := new(command.ExitError)
	if !errors.As(err, &exit) {
		return err
	}
	for _, text := range []string{
		"not been booted with systemd",
		"Failed to connect to bus",
		"Transport endpoint is not connected",
		"Running in chroot",
	} {
		for line := range strings.Lines(exit.Stderr) {
			if strings.Contains(line, text) {
				return &stop{unreached{errors.New("systemctl does not reach systemd: " + strings.TrimRight(line, ".\n"))}}
			}
		}
	}
	return err
}
