package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// The images that a machine treats specially. All others work.
const (
	neverReady  = "never-ready"
	exitsLater  = "exits-later" // after lifetime seconds
	exitsAtOnce = "exits-at-once"
	unpullable  = "unpullable"
	rejected    = "rejected" // by every agent, as a spec with an unknown user is

	startsSlowly = "starts-slowly" // and then works
	completes    = "completes"     // after lifetime seconds
	fitsNoNode   = "fits-no-node"
	failsLater   = "fails-later" // after lifetime seconds, and keeps running

	lifetime  = 3
	startTime = 8 // more than the node timeout
)

// A machine is what really happens on a simulated host, whatever the control plane believes.
type machine struct {
	off        bool // it has no power
	agentDown  bool
	noRegistry bool

	starts int // of any jail

	processes map[string]*process // by jail
	images    map[string]bool
	volumes   map[string]bool
	created   map[string]int // how often each volume was created in the whole cluster
}

type process struct {
	generation uint64
	image      string
	restartAt  string
	address    netip.Addr
	age        int // in seconds
	restarts   int
	probeLag   int  // for how many seconds it stays ready after it has failed
	monitor    int  // for how many seconds its agent monitors it
	inTouch    int  // for how many seconds it has worked while its host sent heartbeats
	announced  bool // the control plane has had the time to learn that it works

	failedUpdate string
}

func (p *process) works() bool {
	if p.image == startsSlowly {
		return p.age >= startTime
	}

	if p.image == failsLater && p.age > lifetime {
		return false
	}

	return p.age >= 1 && p.image != neverReady && p.image != exitsAtOnce
}

func (p *process) ready() bool {
	unnoticed := p.image == failsLater && p.age > lifetime && p.age <= lifetime+p.probeLag

	return p.works() || unnoticed
}

// useMachines makes the hosts of a simulation take time to start jails, and fail in several ways.
func (s *simulation) useMachines() *simulation {
	created := map[string]int{}

	for _, h := range s.hosts {
		h.unedited = false
		h.machine = &machine{
			processes: map[string]*process{},
			images:    map[string]bool{},
			volumes:   map[string]bool{},
			created:   created,
		}
	}

	return s
}

// run lets one second pass.
func (m *machine) run(h *simulatedHost) {
	for _, p := range m.processes {
		p.age++

		switch {
		case m.off:
			p.age = -1
		case p.image == exitsLater && p.age > lifetime:
			p.age = 0
			p.restarts++
		}
	}

	for _, p := range m.processes {
		p.inTouch++
		if h.cut || !p.works() {
			p.inTouch = 0
		}

		p.announced = p.announced || p.inTouch > 2
	}

	if m.off || m.agentDown {
		return
	}

	report := clusterapi.Report{
		Platform: h.report.Platform,
		Capacity: h.report.Capacity,
		Synced:   h.received.Position,
		Errors:   m.converge(h),
		Jails:    map[string]clusterapi.JailState{},
		Pulls:    map[string]clusterapi.Pull{},
	}

	for _, ref := range h.received.Images {
		failure := m.pull(ref)
		report.Pulls[ref] = clusterapi.Pull{Done: failure == "", Error: failure}
	}

	for _, name := range state.SortedKeys(m.volumes) {
		report.Volumes = append(report.Volumes, jailapi.Volume{Name: name})
	}

	for name, p := range m.processes {
		report.Jails[name] = clusterapi.JailState{Generation: p.generation, Status: p.status(), Image: p.image}
	}

	h.report = report
}

func (p *process) status() jailapi.JailStatus {
	if p.image == completes && p.age > lifetime {
		return jailapi.JailStatus{Phase: jailapi.Stopped, LastExit: &jailapi.Exit{Code: new(0)}}
	}

	if p.image == exitsAtOnce {
		return jailapi.JailStatus{Phase: jailapi.BackOff, LastExit: &jailapi.Exit{Code: new(3)}}
	}

	return jailapi.JailStatus{
		Phase:    jailapi.Running,
		Running:  true,
		Ready:    p.ready(),
		Restarts: p.restarts,
		Address:  p.address.String(),

		FailedUpdate: p.failedUpdate,
		Monitoring:   p.monitor > 0 && (p.age <= p.monitor || p.image == failsLater),
	}
}

func (m *machine) pull(image string) (failure string) {
	if image == unpullable || (m.noRegistry && !m.images[image]) {
		return "the registry does not respond"
	}

	m.images[image] = true

	return ""
}

// converge does what an agent does, and returns the errors by jail.
func (m *machine) converge(h *simulatedHost) map[string]string {
	for name := range m.processes {
		if _, assigned := h.received.Jails[name]; !assigned {
			delete(m.processes, name)
		}
	}

	problems := map[string]string{}

	for _, name := range state.SortedKeys(h.received.Jails) {
		assignment := h.received.Jails[name]
		if assignment.Withheld != "" {
			continue
		}

		if problem := m.apply(h, name, assignment); problem != "" {
			problems[name] = problem
		}
	}

	return problems
}

func (m *machine) apply(h *simulatedHost, name string, assignment clusterapi.Assignment) (problem string) {
	spec := &assignment.Jail.Spec
	if spec.Image == rejected {
		return "there is no such user"
	}

	if failure := m.pull(spec.Image); failure != "" {
		return failure
	}

	for _, volume := range spec.Volumes {
		switch {
		case m.volumes[volume.Name]:
		case slices.Contains(assignment.Volumes, volume.Name):
			return "a volume is missing"
		default:
			m.volumes[volume.Name] = true
			m.created[volume.Name]++
		}
	}

	if m.processes[name] == nil {
		m.processes[name] = &process{address: m.freeAddress(h.subnet)}
	}

	var restartAt string
	if len(spec.Env) > 0 {
		restartAt = spec.Env[0].Value
	}

	// A password such as wrong:never-ready makes any image behave like that one.
	password := string(assignment.Secrets.Values["app"]["password"])
	restartAt += password

	image := spec.Image
	if behaviour, isWrong := strings.CutPrefix(password, "wrong:"); isWrong {
		image = behaviour
	}

	p := m.processes[name]
	if p.image != image || p.restartAt != restartAt {
		p.age = 0
		m.starts++
	}

	p.generation = assignment.Generation
	p.image = image
	p.restartAt = restartAt

	if probe := spec.ReadinessProbe; probe != nil {
		p.probeLag = probe.PeriodSeconds * probe.FailureThreshold
	}

	monitor, _ := time.ParseDuration(assignment.Jail.Metadata.Labels[clusterapi.MonitorLabel])
	p.monitor = int(monitor.Seconds())

	return ""
}

func (m *machine) freeAddress(subnet netip.Prefix) netip.Addr {
	address := subnet.Addr().Next().Next()
	for m.at(address) != "" {
		address = address.Next()
	}

	return address
}

// at returns the jail with an address, or "".
func (m *machine) at(address netip.Addr) string {
	for name, p := range m.processes {
		if p.address == address {
			return name
		}
	}

	return ""
}

// request reports whether a client on a host reaches a service. It only uses what that host has
// been told, and what really runs.
func (s *simulation) request(client *simulatedHost, service string) bool {
	endpoints := client.network.Services[service]

	for _, endpoint := range slices.Concat(endpoints.Replicas, endpoints.Standby) {
		for _, server := range s.hosts {
			name := server.machine.at(endpoint.Addr())
			routed := client.network.Routes[server.subnet].IsValid() && server.network.Routes[client.subnet].IsValid()

			if routed && strings.HasPrefix(name, service+"-") && server.machine.processes[name].works() {
				return true
			}
		}
	}

	return false
}

// working returns the number of a service's jails that work, and have one of the images if any is given.
func (s *simulation) working(service string, images ...string) (count int) {
	for _, h := range s.hosts {
		for name, p := range h.machine.processes {
			hasImage := len(images) == 0 || slices.Contains(images, p.image)
			if strings.HasPrefix(name, service+"-") && p.works() && hasImage {
				count++
			}
		}
	}

	return count
}

// findable reports whether a service has a working jail of which anyone but its host can know.
func (s *simulation) findable(service string) bool {
	for _, h := range s.hosts {
		for name, p := range h.machine.processes {
			if strings.HasPrefix(name, service+"-") && p.works() && p.announced && !s.dismissed(h, name) {
				return true
			}
		}
	}

	return false
}

// dismissed reports whether a host was told to stop its copy of a jail. If it became unreachable before it
// heard that, the copy runs on, but nobody can know.
func (s *simulation) dismissed(h *simulatedHost, jail string) bool {
	if !h.cut {
		return false
	}

	for _, event := range slices.Backward(s.Events().List()) {
		if event.Object == "jail/"+jail && strings.Contains(event.Message, h.name) {
			return event.Reason == "CopyStopped"
		}
	}

	return false
}

// The faults of a machine. Without its agent, the control plane does not hear from it.

func (h *simulatedHost) setAgent(running bool) {
	h.machine.agentDown = !running
	h.cut = !running || h.machine.off
}

func (h *simulatedHost) setPower(on bool) {
	h.machine.off = !on
	h.setAgent(on)
}
