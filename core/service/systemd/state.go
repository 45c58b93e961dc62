package systemd

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// State is the runtime state of a unit. See org.freedesktop.systemd1(5) for the values.
type State struct {
	LoadState    string
	ActiveState  string
	InvocationID string // empty if the unit never ran or has been unloaded
	Type         string
	Result       string
	ReloadResult string
	// ActiveSince is the monotonic time of an active unit's last state change, which
	// includes reloads. It is empty unless the unit is active.
	ActiveSince     string
	ConditionFailed bool // a condition prevented the last start
	CannotReload    bool
	HasJob          bool // a start, stop or restart is queued or running
	// Unscheduled is set for a repeating timer that is active, but will never fire again.
	Unscheduled bool
	// Closed is set for a socket that is active and waits for connections, but lacks one of its addresses.
	Closed bool
	// StatusText is what a service of Type=notify has last reported about itself.
	StatusText string

	SubState    string
	MainPID     int           // 0 without a main process
	Restarts    int           // automatic restarts since the counter was last reset
	StartedAt   time.Duration // monotonic start time of the main process; 0 without one
	Uptime      time.Duration // since the main process was started
	Exit        string        // how the main process exited, such as "exit status 1", if that explains Result
	Dependents  []string      // units that systemd stops along with this one
	TriggeredBy string        // the sockets and timers that can start the unit, separated by spaces
}

// Active reports whether the unit is up, which includes reloading.
func (s State) Active() bool {
	return s.ActiveState == "active" || s.ActiveState == "reloading" || s.ActiveState == "refreshing"
}

// The results of State.Defect.
const (
	BadSetting   = "bad setting"
	NotScheduled = "not scheduled"
	NotListening = "not listening"
)

// Defect returns why the unit cannot do its work, although systemd may list it as active, or "". systemd keeps a
// running unit active even if it rejects the unit's new file.
func (s State) Defect() string {
	switch {
	case s.LoadState == "bad-setting", s.LoadState == "error":
		return BadSetting
	case s.Unscheduled && s.LoadState == "loaded":
		return NotScheduled
	case s.Closed:
		return NotListening
	default:
		return ""
	}
}

// NeedsRestart reports whether the unit is active, but will do its work only after a restart.
func (s State) NeedsRestart() bool { return s.Unscheduled || s.Closed }

// AutoRestarting reports whether the unit has exited and systemd is about to restart it.
func (s State) AutoRestarting() bool {
	return strings.Contains(s.SubState, "auto-restart")
}

// StartedSince reports whether the unit has been restarted since it had the given InvocationID.
func (s State) StartedSince(invocationID string) bool {
	// For an rc.d service, the ID is a list of process IDs, which also changes as workers come and
	// go. So the service has been restarted only if none of the earlier processes is left.
	return s.InvocationID != "" && len(s.LeftOver(invocationID)) == 0
}

// LeftOver returns the IDs of the processes that an rc.d service had in the given invocation, and that are still
// running.
func (s State) LeftOver(invocationID string) []string {
	earlier := strings.Split(invocationID, ",")
	isNew := func(pid string) bool { return !slices.Contains(earlier, pid) }

	return slices.DeleteFunc(strings.Split(s.InvocationID, ","), isNew)
}

// Succeeded reports whether the unit is a oneshot that finished successfully.
func (s State) Succeeded() bool {
	return s.Type == "oneshot" && s.ActiveState == "inactive" && s.Result == "success"
}

// Skipped reports whether a condition or ExecCondition prevented the start, which systemd
// does not count as a failure.
func (s State) Skipped() bool {
	conditionFailed := (s.Result == "success" && s.ConditionFailed) || s.Result == "exec-condition"
	return s.ActiveState == "inactive" && conditionFailed
}

// Stopped reports whether the unit exists and is inactive. It is false for a oneshot,
// where inactive means finished.
func (s State) Stopped() bool {
	exists := s.LoadState == "loaded" || s.LoadState == "masked"
	return exists && s.ActiveState == "inactive" && s.Type != "oneshot"
}

// Down reports whether the unit exists and has no process to reload.
func (s State) Down() bool {
	return s.LoadState != "not-found" && slices.Contains([]string{"inactive", "failed", "deactivating"}, s.ActiveState)
}

// SSHSocket is the unit that listens for sshd on Ubuntu, and optionally on Debian.
const SSHSocket = "ssh.socket"

// DiesOnReload reports whether the unit with the given state must be restarted instead of reloaded. That is the case
// for a socket-activated sshd: after SIGHUP, Debian's sshd tries to bind the port that SSHSocket holds, and exits. A
// restart keeps both the port and the sessions open.
func DiesOnReload(ctx context.Context, m Manager, s State) (bool, error) {
	if !slices.Contains(strings.Fields(s.TriggeredBy), SSHSocket) {
		return false, nil
	}

	socket, err := m.State(ctx, SSHSocket)

	return socket.Active(), err
}

// StateProperties lists the properties that ParseState reads.
const StateProperties = "LoadState,ActiveState,SubState,Type,Result,ConditionResult,ConditionTimestampMonotonic,InvocationID," +
	"StateChangeTimestampMonotonic,ReloadResult,Job,NRestarts,ExecMainStartTimestampMonotonic,ExecMainCode,ExecMainStatus,RequiredBy,BoundBy,ConsistsOf,CanReload," +
	"TriggeredBy,MainPID,StatusText,TimersCalendar,TimersMonotonic"

// State returns the state of a unit.
func (c Client) State(ctx context.Context, unit string) (State, error) {
	p, err := c.show(ctx, []string{"ActiveState", "InvocationID"}, StateProperties, "--", unit)

	s := c.ParseState(p)
	s.Closed = s.LoadState == "loaded" && s.SubState == "listening" && c.hasClosedListener(ctx, unit)

	return s, err
}

// ParseState converts the properties of one unit, as returned by Show.
func (c Client) ParseState(p map[string]string) State {
	set := func(key string) bool { return p[key] != "" && p[key] != "0" }
	s := State{
		LoadState:       p["LoadState"],
		ActiveState:     p["ActiveState"],
		InvocationID:    p["InvocationID"],
		Type:            p["Type"],
		Result:          p["Result"],
		ReloadResult:    p["ReloadResult"],
		ConditionFailed: set("ConditionTimestampMonotonic") && p["ConditionResult"] == "no",
		CannotReload:    p["CanReload"] == "no",
		HasJob:          set("Job"),
		Unscheduled:     p["SubState"] == "elapsed" && repeats(p["TimersCalendar"]+p["TimersMonotonic"]),
		StatusText:      p["StatusText"],
		SubState:        p["SubState"],
		TriggeredBy:     p["TriggeredBy"],
		Dependents:      slices.Sorted(strings.FieldsSeq(p["RequiredBy"] + " " + p["BoundBy"] + " " + p["ConsistsOf"])),
	}

	s.MainPID, _ = strconv.Atoi(p["MainPID"])
	s.Restarts, _ = strconv.Atoi(p["NRestarts"]) // only services have these properties
	if started, _ := strconv.ParseInt(p["ExecMainStartTimestampMonotonic"], 10, 64); started > 0 {
		s.StartedAt = time.Duration(started) * time.Microsecond
		s.Uptime = c.Monotonic() - s.StartedAt
	}

	exitedCleanly := s.Result == "success" && set("ExecMainCode")
	failed := s.Result == "exit-code" || s.Result == "signal"
	if exitedCleanly || (failed && set("ExecMainStatus")) {
		const cldExited = "1"
		s.Exit = exitText(p["ExecMainCode"] == cldExited, p["ExecMainStatus"])
	}

	if s.ActiveState == "active" {
		s.ActiveSince = p["StateChangeTimestampMonotonic"]
	}

	return s
}

// repeats reports whether a timer is meant to fire more than once. systemctl prints each trigger in a normalized form,
// as in "{ OnCalendar=Mon *-*-* 00:00:00 ; next_elapse=(null) }", in which a repeating date begins with "*-".
func repeats(triggers string) bool {
	return strings.Contains(triggers, "=*-") || strings.Contains(triggers, " *-") || strings.Contains(triggers, "OnUnit")
}

// ActiveUnits returns the full names of the services, sockets, timers and paths that are up. It is about ten times
// faster than Show with a pattern.
func (c Client) ActiveUnits(ctx context.Context) (units []string, _ error) {
	out, err := c.query(ctx, "list-units", "--type=service,socket,timer,path", "--state=active,reloading,refreshing",
		"--plain", "--full", "--no-legend")

	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) > 0 {
			units = append(units, fields[0])
		}
	}

	return units, err
}

// ActiveState returns only the ActiveState property of a unit.
func (c Client) ActiveState(ctx context.Context, unit string) (string, error) {
	p, err := c.show(ctx, []string{"ActiveState"}, "ActiveState", "--", unit)
	return p["ActiveState"], err
}

// HasConditions reports whether a unit's files have a start condition. It reads the files
// because systemctl show cannot print conditions.
func (c Client) HasConditions(ctx context.Context, unit string) (bool, error) {
	out, err := c.query(ctx, "cat", "--", unit)
	return conditionSetting.MatchString(out), err
}

var conditionSetting = regexp.MustCompile(`(?m)^\s*(ExecCondition|Condition\w+)\s*=`)

// SocketService returns the service that a socket activates, or "" if the socket starts
// an instance per connection.
func (c Client) SocketService(ctx context.Context, socket string) (string, error) {
	p, err := c.show(ctx, []string{"ActiveState"}, "ActiveState,Accept,Triggers", "--", socket)
	if p["Accept"] != "no" {
		return "", err
	}

	return p["Triggers"], nil
}

// UnitsLoadedAt returns the monotonic time of the last daemon-reload, as systemd prints
// it. It is empty before systemd 250.
func (c Client) UnitsLoadedAt(ctx context.Context) (string, error) {
	p, err := c.show(ctx, []string{"Version"}, "Version,UnitsLoadTimestampMonotonic")
	return p["UnitsLoadTimestampMonotonic"], err
}

// Show returns properties of the units that match the patterns, as a map from unit name to property name to value. The
// property names are given as a comma-separated list. A glob pattern does not match inactive units.
func (c Client) Show(ctx context.Context, properties string, patterns ...string) (map[string]map[string]string, error) {
	// The root slice is always active. If it is missing from the output, systemctl has not reached systemd.
	const rootSlice = "-.slice"
	args := append([]string{"show", "-p", "Id," + properties, "--", rootSlice}, patterns...)
	out, err := c.query(ctx, args...)
	if err != nil {
		return nil, err
	}

	units := map[string]map[string]string{}
	for block := range strings.SplitSeq(out, "\n\n") {
		p := parseProperties(block)
		units[p["Id"]] = p
	}

	if units[rootSlice] == nil {
		return nil, &UnreachableError{"systemctl does not list " + rootSlice + ", so it is not connected to systemd"}
	}

	return units, nil
}

// UnitFiles returns the enablement state, such as "enabled", of the unit files that match a pattern such as
// "*.service". Each listed file costs about a millisecond.
func (c Client) UnitFiles(ctx context.Context, pattern string) (map[string]string, error) {
	// systemctl fails if nothing matches, so also ask for basic.target, which every system has.
	out, err := c.query(ctx, "list-unit-files", "--full", "--no-legend", "--", "basic.target", pattern)
	if err != nil {
		return nil, err
	}

	states := map[string]string{}
	for line := range strings.Lines(out) {
		if f := strings.Fields(line); len(f) > 1 {
			states[f[0]] = f[1]
		}
	}

	return states, nil
}

// show runs systemctl show and returns the properties. In a chroot, systemctl prints nothing and exits with 0, so show
// returns an *UnreachableError if one of the required properties is missing.
func (c Client) show(ctx context.Context, required []string, args ...string) (map[string]string, error) {
	out, err := c.query(ctx, append([]string{"show", "-p"}, args...)...)
	if err != nil {
		return nil, err
	}

	p := parseProperties(out)
	for _, key := range required {
		if _, ok := p[key]; !ok {
			return nil, &UnreachableError{"systemctl output lacks " + key +
				", which happens in a chroot, where systemctl cannot restart services"}
		}
	}

	return p, nil
}

func parseProperties(text string) map[string]string {
	p := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		if strings.HasPrefix(key, "Timers") {
			p[key] += value // a timer has one line for each trigger
		} else if ok {
			p[key] = value
		}
	}

	return p
}

// Listeners returns the addresses on which a socket unit listens. It returns none unless the unit is active or starts
// at boot.
func (c Client) Listeners(ctx context.Context, socket string) (addresses []string, err error) {
	out, err := c.query(ctx, "show", "-p", "ActiveState,UnitFileState,Listen", "--", socket)
	p := parseProperties(out)
	inUse := p["ActiveState"] == "active" || p["UnitFileState"] == "enabled"
	if err != nil || !inUse {
		return nil, err
	}

	for line := range strings.Lines(out) {
		if listen, ok := strings.CutPrefix(line, "Listen="); ok {
			address, _, _ := strings.Cut(listen, " (")
			addresses = append(addresses, address)
		}
	}

	return addresses, nil
}
