package jail

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// An EnvVar is an environment variable of the jail's command.
type EnvVar struct {
	Name      string `json:"name" yaml:"name"`
	Value     string `json:"value" yaml:"value,omitempty"`
	Sensitive bool   `json:"sensitive,omitempty" yaml:"sensitive,omitempty"`

	ValueFrom *ValueSource `json:"valueFrom,omitempty" yaml:"valueFrom,omitempty"`
}

// MarshalYAML writes the key "value" even if the value is empty, unless ValueFrom is set. Otherwise the output could
// not be read back, because a document must contain either value or valueFrom.
func (e EnvVar) MarshalYAML() (any, error) {
	type plain EnvVar

	if e.Value != "" || e.ValueFrom != nil {
		return plain(e), nil
	}

	return struct {
		Name      string `yaml:"name"`
		Value     string `yaml:"value"`
		Sensitive bool   `yaml:"sensitive,omitempty"`
	}{
		Name:      e.Name,
		Sensitive: e.Sensitive,
	}, nil
}

func (EnvVar) fields() []field {
	return []field{
		{
			Key:         "name",
			Description: "The name of the variable.",
			Since:       1,
			Schema:      matching(envPattern),
		},
		{
			Key:         "value",
			Description: "The value of the variable. Required without valueFrom.",
			Since:       1,
		},
		{
			Key:         "sensitive",
			Description: "Withholds the value from all output.",
			Since:       1,
		},
		{
			Key:         "valueFrom",
			Description: "Instead of value. In the arguments of the command, $(NAME) then stands for the value.",
			Since:       1,
		},
	}
}

func (e EnvVar) summary() Value {
	text := e.Value
	if e.ValueFrom != nil {
		text += e.ValueFrom.SecretKeyRef.String()
	}

	return Value{Path: []string{e.Name}, Value: text, Sensitive: e.Sensitive}
}

// A File is a file whose content comes from the spec or from a Secret. It is mounted read-only into the jail.
type File struct {
	Path      string `json:"path" yaml:"path"`
	Content   string `json:"content" yaml:"content,omitempty"`
	Mode      string `json:"mode,omitempty" yaml:"mode,omitempty"`
	Owner     string `json:"owner,omitempty" yaml:"owner,omitempty"`
	Sensitive bool   `json:"sensitive,omitempty" yaml:"sensitive,omitempty"`

	ValueFrom *ValueSource `json:"valueFrom,omitempty" yaml:"valueFrom,omitempty"`
}

// MarshalYAML writes the key "content" even if the content is empty, for the same reason as [EnvVar.MarshalYAML].
func (f File) MarshalYAML() (any, error) {
	type plain File

	if f.Content != "" || f.ValueFrom != nil {
		return plain(f), nil
	}

	return struct {
		Path      string `yaml:"path"`
		Content   string `yaml:"content"`
		Mode      string `yaml:"mode,omitempty"`
		Owner     string `yaml:"owner,omitempty"`
		Sensitive bool   `yaml:"sensitive,omitempty"`
	}{
		Path:      f.Path,
		Mode:      f.Mode,
		Owner:     f.Owner,
		Sensitive: f.Sensitive,
	}, nil
}

func (File) fields() []field {
	return []field{
		{
			Key:         "path",
			Description: "An absolute path in the jail.",
			Since:       1,
			Schema:      absolutePath(),
		},
		{
			Key:         "content",
			Description: "The text of the file. Required without valueFrom.",
			Since:       1,
		},
		{
			Key:         "mode",
			Description: "Octal permission bits. Default: 0644, or 0600 if the file is sensitive.",
			Since:       1,
			Schema:      matching(`0*[0-7]{1,3}`),
		},
		{
			Key: "owner",
			Description: "USER[:GROUP] of the image, by name or ID. Default: root, or the jail's user if the " +
				"file is sensitive.",
			Since:  1,
			Schema: matching(userPattern),
		},
		{
			Key:         "sensitive",
			Description: "Withholds the content from all output.",
			Since:       1,
		},
		{
			Key:         "valueFrom",
			Description: "Instead of content. The file is then treated as sensitive.",
			Since:       1,
		},
	}
}

func (f File) summary() Value {
	mode, _ := f.Perm() // validation reports the error
	text := fmt.Sprintf("sha256:%x %04o %s", sha256.Sum256([]byte(f.Content)), mode, f.Owner)

	if f.ValueFrom != nil {
		text += " from " + f.ValueFrom.SecretKeyRef.String()
	}

	return Value{Path: []string{f.Path}, Value: strings.TrimSpace(text), Sensitive: f.Sensitive}
}

// Perm parses Mode. The default is 0644, or 0600 if the file is sensitive or comes from a Secret.
func (f File) Perm() (fs.FileMode, error) {
	text := cmp.Or(f.Mode, "644")

	private := f.Sensitive || f.ValueFrom != nil
	if f.Mode == "" && private {
		text = "600"
	}

	n, err := strconv.ParseUint(text, 8, 9)
	if err != nil {
		return 0, errors.New(`must be octal permission bits, such as "0640"`)
	}

	return fs.FileMode(n), nil
}

// A Port publishes a port of the jail on the host.
type Port struct {
	ContainerPort int    `json:"containerPort" yaml:"containerPort"`
	HostPort      int    `json:"hostPort" yaml:"hostPort"`
	HostIP        string `json:"hostIP,omitempty" yaml:"hostIP,omitempty"`
	Protocol      string `json:"protocol,omitempty" yaml:"protocol,omitempty"`
}

func (Port) fields() []field {
	return []field{
		{
			Key:         "containerPort",
			Description: "The port in the jail.",
			Since:       1,
			Observed:    true,
			Schema:      portSchema(),
		},
		{
			Key:         "hostPort",
			Description: "The port on the host.",
			Since:       1,
			Observed:    true,
			Schema:      portSchema(),
		},
		{
			Key: "hostIP",
			Description: "An address of the host, or 0.0.0.0 or :: for all IPv4 or all IPv6 addresses. Default: all " +
				"addresses. A port on the address of a bridge is only reachable from the host and its jails. " +
				"FreeBSD supports only IPv4, and no loopback addresses.",
			Since:    1,
			Observed: true,
		},
		{
			Key:         "protocol",
			Description: "TCP or UDP.",
			Since:       1,
			Default:     "TCP",
			Observed:    true,
			Schema:      Schema{"enum": []string{"TCP", "UDP"}},
		},
	}
}

// Network returns "tcp" or "udp".
func (p Port) Network() string { return strings.ToLower(cmp.Or(p.Protocol, "TCP")) }

// OnLoopback reports whether the port is published on a loopback address, which only the host itself can reach.
func (p Port) OnLoopback() bool { return p.Address().IsLoopback() }

// Conflicts reports whether p and q cannot both be published, because they need the same host port and protocol on
// overlapping addresses.
func (p Port) Conflicts(q Port) bool {
	samePort := p.HostPort == q.HostPort && p.Network() == q.Network()
	sameAddress := p.covers(q.Address()) || q.covers(p.Address())

	return samePort && sameAddress
}

// Address parses HostIP. It returns the zero netip.Addr if HostIP is empty.
func (p Port) Address() netip.Addr {
	address, _ := netip.ParseAddr(p.HostIP) // validation reports the error

	return address
}

// covers reports whether the port is published on the given address. An empty HostIP covers all addresses, and 0.0.0.0
// or :: covers all addresses of that family.
func (p Port) covers(address netip.Addr) bool {
	own := p.Address()
	wholeFamily := own.IsUnspecified() && own.Is4() == address.Is4()

	return p.HostIP == "" || own == address || wholeFamily
}

// IsPortable reports whether the port can be published on FreeBSD as well as on Linux. FreeBSD requires HostIP to be
// empty, or an IPv4 unicast address other than loopback.
func (p Port) IsPortable() bool { return p.HostIP == "" || isUnicast(p.HostIP) }

// String formats the port as [HOSTIP:]HOSTPORT:CONTAINERPORT/PROTOCOL.
func (p Port) String() string {
	host := p.HostIP
	if p.Address().Is6() {
		host = "[" + host + "]"
	}

	return strings.TrimPrefix(fmt.Sprintf("%s:%d:%d/%s", host, p.HostPort, p.ContainerPort, p.Network()), ":")
}

// DNSConfig replaces the host's resolver settings in the jail's resolv.conf.
type DNSConfig struct {
	Nameservers []string `json:"nameservers" yaml:"nameservers"`
	Searches    []string `json:"searches,omitempty" yaml:"searches,omitempty"`
}

func (DNSConfig) fields() []field {
	return []field{
		{
			Key:         "nameservers",
			Description: "One to three IPv4 addresses.",
			Since:       1,
		},
		{
			Key:         "searches",
			Description: "The search domains.",
			Since:       1,
		},
	}
}

// A Probe is a periodic health check of a jail. It sets exactly one of TCPSocket, HTTPGet and Exec.
// If Schedule is [DockerSchedule], it may set none, and then only adjusts the timing of the image's
// own HEALTHCHECK.
type Probe struct {
	TCPSocket           *TCPSocketAction `json:"tcpSocket,omitempty" yaml:"tcpSocket,omitempty"`
	HTTPGet             *HTTPGetAction   `json:"httpGet,omitempty" yaml:"httpGet,omitempty"`
	Exec                *ExecAction      `json:"exec,omitempty" yaml:"exec,omitempty"`
	InitialDelaySeconds int              `json:"initialDelaySeconds,omitempty" yaml:"initialDelaySeconds,omitempty"`
	PeriodSeconds       int              `json:"periodSeconds,omitempty" yaml:"periodSeconds,omitempty"`
	TimeoutSeconds      int              `json:"timeoutSeconds,omitempty" yaml:"timeoutSeconds,omitempty"`
	FailureThreshold    int              `json:"failureThreshold,omitempty" yaml:"failureThreshold,omitempty"`

	Schedule             string `json:"schedule,omitempty" yaml:"schedule,omitempty"`
	StartPeriodSeconds   int    `json:"startPeriodSeconds,omitempty" yaml:"startPeriodSeconds,omitempty"`
	StartIntervalSeconds int    `json:"startIntervalSeconds,omitempty" yaml:"startIntervalSeconds,omitempty"`

	WithImageHealthcheck bool `json:"withImageHealthcheck,omitempty" yaml:"withImageHealthcheck,omitempty"`
}

// DockerSchedule is the Schedule of a Probe that runs when Docker would run a HEALTHCHECK.
const DockerSchedule = "Docker"

// DefaultStartIntervalSeconds is the default time between two checks during a probe's start period. Docker has the same
// default.
const DefaultStartIntervalSeconds = 5

// FollowsDocker reports whether the probe uses the DockerSchedule. The probe may be nil.
func (p *Probe) FollowsDocker() bool { return p != nil && p.Schedule == DockerSchedule }

// HasAction reports whether one of TCPSocket, HTTPGet and Exec is set. The probe may be nil.
func (p *Probe) HasAction() bool {
	return p != nil && (p.TCPSocket != nil || p.HTTPGet != nil || p.Exec != nil)
}

func (Probe) fields() []field {
	return []field{
		{
			Key:         "tcpSocket",
			Description: "Succeeds if a port accepts a connection.",
			Since:       1,
		},
		{
			Key:         "httpGet",
			Description: "Succeeds if a GET request returns a status from 200 to 399.",
			Since:       1,
		},
		{
			Key:         "exec",
			Description: "Succeeds if a command exits with 0 in the jail.",
			Since:       1,
		},
		{
			Key: "withImageHealthcheck",
			Description: "For a readiness probe with tcpSocket or httpGet: the image's HEALTHCHECK, if any, must " +
				"succeed too, with its own period and threshold.",
			Since: 1,
		},
		{
			Key:         "initialDelaySeconds",
			Description: "The time from the command's start to the first check.",
			Since:       1,
			Schema:      integer(0, maxProbeValue),
		},
		{
			Key:         "periodSeconds",
			Description: "The time between two checks.",
			Since:       1,
			Default:     DefaultProbePeriodSeconds,
			Schema:      integer(0, maxProbeValue),
		},
		{
			Key:         "timeoutSeconds",
			Description: "The time after which a check has failed.",
			Since:       1,
			Default:     DefaultProbeTimeoutSeconds,
			Schema:      integer(0, maxProbeValue),
		},
		{
			Key:         "failureThreshold",
			Description: "How many checks in a row must fail.",
			Since:       1,
			Default:     DefaultProbeFailureThreshold,
			Schema:      integer(0, maxProbeValue),
		},
		{
			Key: "schedule",
			Description: "With the value Docker, a readiness probe waits one period before every check, including " +
				"the first. If such a probe has no tcpSocket, httpGet or exec, it adjusts the image's HEALTHCHECK. " +
				"Default: the probe runs every second until it succeeds.",
			Since:  1,
			Schema: Schema{"enum": []string{DockerSchedule}},
		},
		{
			Key: "startPeriodSeconds",
			Description: "With the schedule Docker: how long after the start failed checks are ignored. " +
				"The first success ends this period.",
			Since:  1,
			Schema: integer(0, maxProbeValue),
		},
		{
			Key:         "startIntervalSeconds",
			Description: "The time between two checks in the start period.",
			Since:       1,
			Default:     DefaultStartIntervalSeconds,
			Schema:      integer(0, maxProbeValue),
		},
	}
}

// The defaults of a Probe, as in Kubernetes.
const (
	DefaultProbePeriodSeconds    = 10
	DefaultProbeTimeoutSeconds   = 1
	DefaultProbeFailureThreshold = 3
)

// A TCPSocketAction succeeds if the port accepts a connection.
type TCPSocketAction struct {
	Port int `json:"port" yaml:"port"`
}

func (TCPSocketAction) fields() []field {
	return []field{
		{
			Key:         "port",
			Description: "The port in the jail.",
			Since:       1,
			Schema:      portSchema(),
		},
	}
}

// DefaultMaxStatus is the highest HTTP status that a probe accepts as a success by default. Kubernetes has the same
// limit.
const DefaultMaxStatus = 399

// An HTTPGetAction sends a GET request, and succeeds if the response has a status from 200 to MaxStatus.
type HTTPGetAction struct {
	Path      string `json:"path,omitempty" yaml:"path,omitempty"`
	Port      int    `json:"port" yaml:"port"`
	Host      string `json:"host,omitempty" yaml:"host,omitempty"`
	MaxStatus int    `json:"maxStatus,omitempty" yaml:"maxStatus,omitempty"`
}

const hostHeaderPattern = `[A-Za-z0-9.:-]*`

func (HTTPGetAction) fields() []field {
	return []field{
		{
			Key:         "path",
			Description: "The path of the request.",
			Since:       1,
			Default:     "/",
			Schema:      absolutePath(),
		},
		{
			Key:         "port",
			Description: "The port in the jail.",
			Since:       1,
			Schema:      portSchema(),
		},
		{
			Key:         "host",
			Description: "The Host header, sent with X-Forwarded-Proto: https as by an Ingress. Default: the jail's address and the port.",
			Since:       1,
			Schema:      matching(hostHeaderPattern),
		},
		{
			Key:         "maxStatus",
			Description: "The highest status that counts as a success.",
			Since:       1,
			Default:     DefaultMaxStatus,
			Schema:      integer(200, 599),
		},
	}
}

// An ExecAction succeeds if the command exits with 0 in the jail.
type ExecAction struct {
	Command []string `json:"command" yaml:"command"`
}

func (ExecAction) fields() []field {
	return []field{
		{
			Key:         "command",
			Description: "The program and its arguments.",
			Since:       1,
		},
	}
}

// Withheld is the placeholder that replaces sensitive values in the agent's responses.
const Withheld = "(withheld)"

// Sensitive reports whether the command gets a sensitive value, from the spec or from a Secret.
func (s *Spec) Sensitive() bool {
	return len(s.SecretKeys()) > 0 ||
		slices.ContainsFunc(s.Env, func(e EnvVar) bool { return e.Sensitive }) ||
		slices.ContainsFunc(s.Files, func(f File) bool { return f.Sensitive })
}

// Redacted returns a shallow copy of the jail in which each sensitive value in env and files is replaced by [Withheld].
func (j *Jail) Redacted() *Jail {
	out := *j
	out.Spec.Env = slices.Clone(j.Spec.Env)
	out.Spec.Files = slices.Clone(j.Spec.Files)

	for i, e := range out.Spec.Env {
		if e.Sensitive && e.ValueFrom == nil {
			out.Spec.Env[i].Value = Withheld
		}
	}

	for i, f := range out.Spec.Files {
		if f.Sensitive && f.ValueFrom == nil {
			out.Spec.Files[i].Content = Withheld
		}
	}

	return &out
}

// Patterns that validation and the JSON Schema share.
const (
	userPattern   = `[A-Za-z0-9_][A-Za-z0-9_.-]*(:[A-Za-z0-9_][A-Za-z0-9_.-]*)?`
	envPattern    = `[A-Za-z_][A-Za-z0-9_.-]*`
	domainPattern = `[A-Za-z0-9_][A-Za-z0-9_.-]*`
	// referencePattern follows the grammar of github.com/distribution/reference.
	referencePattern = `([a-z0-9][a-z0-9.-]*(:[0-9]+)?/)?[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*(:\w[\w.-]*)?(@sha256:[0-9a-f]{64})?`
)

// A parameter is a jail(8) parameter that a spec may set.
type parameter struct {
	pattern     string // the regular expression that a value must match
	description string
	since       int // the CapabilityVersion that introduced it
}

// DefaultDevfsRuleset is the number of FreeBSD's standard devfs ruleset for jails.
const DefaultDevfsRuleset = "4"

// parameters returns the jail(8) parameters that a spec may set, by name. The patterns exclude unsafe values: a jail
// cannot share the host's System V IPC, and cannot use devfs ruleset 0, which would expose all devices.
func parameters() map[string]parameter {
	return map[string]parameter{
		"sysvmsg": {
			pattern:     "new|disable",
			description: "new gives the jail its own System V message queues, and disable turns them off.",
			since:       1,
		},
		"sysvsem": {
			pattern:     "new|disable",
			description: "new gives the jail its own System V semaphores, and disable turns them off.",
			since:       1,
		},
		"sysvshm": {
			pattern:     "new|disable",
			description: "new gives the jail its own System V shared memory, and disable turns it off.",
			since:       1,
		},
		"allow.mlock": {
			pattern:     "true|false",
			description: `Whether processes may lock memory: "true" or "false".`,
			since:       1,
		},
		"allow.raw_sockets": {
			pattern:     "true|false",
			description: `Only "true" is accepted: root may always open raw sockets, as ping does.`,
			since:       1,
		},
		"devfs_ruleset": {
			pattern:     "[1-9][0-9]{0,3}",
			description: "The number of the host's devfs ruleset that selects the jail's devices.",
			since:       1,
		},
		"mount.fdescfs": {
			pattern:     "true|false",
			description: `Whether /dev/fd lists all open files, as bash and Java need: "true" or "false".`,
			since:       1,
		},
		"mount.procfs": {
			pattern:     "true|false",
			description: `Whether /proc is mounted, and lists the jail's processes: "true" or "false".`,
			since:       1,
		},
	}
}

// require records a problem with the code document.Invalid, unless the given condition is true.
func (v *validator) require(ok bool, at document.Path, value, reason string) {
	if !ok {
		v.fail(document.Invalid, at, value, reason)
	}
}

const (
	badUser       = "must be a user and optionally a group, by name or ID, such as www or 80:80"
	stillRedacted = "is the placeholder from keel get: replace it with the real value"
	maxInline     = 192 << 10 // the maximum total size of env and files, in bytes
)

// process validates the environment of the command: its user, working directory, variables, files and jail(8)
// parameters.
func (sv specValidator) process(at document.Path, s *Spec) {
	sv.require(s.User == "" || matches(userPattern, s.User), at.Key("user"), s.User, badUser)

	if dir := s.WorkingDir; dir != "" {
		valid := path.IsAbs(dir) && !strings.ContainsRune(dir, 0)
		sv.require(valid, at.Key("workingDir"), dir, "must be an absolute path inside the jail")
	}

	size := 0
	for i, variable := range s.Env {
		size += len(variable.Name) + len(variable.Value)
		sv.envVar(at.Key("env").Item(i), variable, s.Env[:i])
	}

	for i, file := range s.Files {
		size += len(file.Path) + len(file.Content)
		sv.file(at.Key("files").Item(i), file, s.Files[:i], s.Mounts())
	}

	tooLarge := fmt.Sprintf("has more than %d KiB in env and files: move large files to a volume", maxInline>>10)
	sv.require(size <= maxInline, at, "", tooLarge)

	sv.parameters(at.Key("parameters"), s.Parameters)
}

// envVar checks one environment variable. Its messages quote neither the value nor the name, because a user may have
// written NAME=secret as the name.
func (sv specValidator) envVar(at document.Path, e EnvVar, earlier []EnvVar) {
	sv.require(matches(envPattern, e.Name), at.Key("name"), "", "must be a variable name, such as PGDATA")

	repeated := slices.ContainsFunc(earlier, func(other EnvVar) bool { return other.Name == e.Name })
	sv.require(!repeated, at.Key("name"), "", "is declared twice")

	sv.require(!strings.ContainsRune(e.Value, 0), at.Key("value"), "", "must not contain a NUL character")
	sv.require(!e.Sensitive || e.Value != Withheld, at.Key("value"), "", stillRedacted)
	sv.valueSource(at, e.ValueFrom, "value", e.Value)
}

func (sv specValidator) file(at document.Path, f File, earlier []File, volumes []Volume) {
	_, err := f.Perm()
	sv.check(document.Invalid, at.Key("mode"), f.Mode, err)
	sv.check(BadMountPath, at.Key("path"), f.Path, CheckMountPath(f.Path))

	overlaps := func(other string) bool { return within(other, f.Path) || within(f.Path, other) }

	overlapsFile := slices.ContainsFunc(earlier, func(other File) bool { return overlaps(other.Path) })
	sv.require(!overlapsFile, at.Key("path"), f.Path, "overlaps an earlier file")

	hidesVolume := slices.ContainsFunc(volumes, func(v Volume) bool { return within(v.MountPath, f.Path) })
	sv.require(!hidesVolume, at.Key("path"), f.Path, "would hide a volume: choose another path")

	sv.require(f.Owner == "" || matches(userPattern, f.Owner), at.Key("owner"), f.Owner, badUser)
	sv.require(!f.Sensitive || f.Content != Withheld, at.Key("content"), "", stillRedacted)
	sv.valueSource(at, f.ValueFrom, "content", f.Content)
}

func (sv specValidator) parameters(at document.Path, declared map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(declared)) {
		allowed, known := parameters()[key]
		if !known {
			names := slices.Sorted(maps.Keys(parameters()))
			sv.fail(document.Invalid, at.Key(key), "", "is not allowed: use "+strings.Join(names, ", "))

			continue
		}

		value := declared[key]
		sv.require(matches(allowed.pattern, value), at.Key(key), value, "must match "+allowed.pattern)
	}
}

// connectivity validates published ports and DNS settings.
func (v networkValidator) connectivity(at document.Path, s *Spec) {
	for i, port := range s.Ports {
		v.publishedPort(at.Key("ports").Item(i), port, s.Ports[:i])
	}

	if s.DNSConfig != nil {
		v.dnsConfig(at.Key("dnsConfig"), s.DNSConfig)
	}
}

func (v networkValidator) publishedPort(at document.Path, p Port, earlier []Port) {
	v.port(at.Key("containerPort"), p.ContainerPort)
	v.port(at.Key("hostPort"), p.HostPort)

	address := p.Address()
	isSpecial := address.IsLoopback() || address.IsUnspecified()
	isIPv6 := address.Is6() && address.IsGlobalUnicast()
	isPlain := !address.Is4In6() && address.Zone() == ""

	validIP := isPlain && (p.IsPortable() || isSpecial || isIPv6)
	v.require(validIP, at.Key("hostIP"), p.HostIP, "must be an IP address of the host")

	validProtocol := p.Protocol == "" || p.Protocol == "TCP" || p.Protocol == "UDP"
	v.require(validProtocol, at.Key("protocol"), p.Protocol, "must be TCP or UDP")

	repeated := slices.ContainsFunc(earlier, p.Conflicts)
	v.require(!repeated, at.Key("hostPort"), strconv.Itoa(p.HostPort), "is published twice")
}

func (v networkValidator) dnsConfig(at document.Path, dns *DNSConfig) {
	count := len(dns.Nameservers)
	v.require(count >= 1 && count <= 3, at.Key("nameservers"), "", "must list one to three addresses")

	for i, server := range dns.Nameservers {
		addr, _ := netip.ParseAddr(server)
		v.require(addr.Is4(), at.Key("nameservers").Item(i), server, "must be an IPv4 address")
	}

	for i, domain := range dns.Searches {
		v.require(matches(domainPattern, domain), at.Key("searches").Item(i), domain, "must be a domain name")
	}
}

func isUnicast(text string) bool {
	addr, _ := netip.ParseAddr(text)
	return addr.Is4() && unicast(addr)
}

const maxProbeValue = 86400

func (sv specValidator) probe(at document.Path, p *Probe) {
	if p == nil {
		return
	}

	actions := 0
	if p.TCPSocket != nil {
		actions++
		sv.port(at.Key("tcpSocket").Key("port"), p.TCPSocket.Port)
	}

	if p.HTTPGet != nil {
		actions++
		sv.httpGet(at.Key("httpGet"), p.HTTPGet)
	}

	if p.Exec != nil {
		actions++

		argv := p.Exec.Command
		sv.require(len(argv) > 0 && argv[0] != "", at.Key("exec").Key("command"), "", "must name a program")
		sv.arguments(at.Key("exec").Key("command"), argv)
	}

	adjustsImage := actions == 0 && p.FollowsDocker()
	sv.require(actions == 1 || adjustsImage, at, "", "must have exactly one of tcpSocket, httpGet and exec")

	usesNetwork := p.TCPSocket != nil || p.HTTPGet != nil
	sv.require(usesNetwork || !p.WithImageHealthcheck, at.Key("withImageHealthcheck"), "", "needs tcpSocket or httpGet")

	usesSchedule := p.Schedule != "" || p.StartPeriodSeconds != 0 || p.StartIntervalSeconds != 0
	sv.require(p.FollowsDocker() || !usesSchedule, at.Key("schedule"), p.Schedule,
		"must be Docker, or be left out together with startPeriodSeconds and startIntervalSeconds")

	sv.probeValue(at.Key("startPeriodSeconds"), p.StartPeriodSeconds)
	sv.probeValue(at.Key("startIntervalSeconds"), p.StartIntervalSeconds)

	sv.probeValue(at.Key("initialDelaySeconds"), p.InitialDelaySeconds)
	sv.probeValue(at.Key("periodSeconds"), p.PeriodSeconds)
	sv.probeValue(at.Key("timeoutSeconds"), p.TimeoutSeconds)
	sv.probeValue(at.Key("failureThreshold"), p.FailureThreshold)
}

func (sv specValidator) httpGet(at document.Path, get *HTTPGetAction) {
	sv.port(at.Key("port"), get.Port)
	sv.require(matches(`(/\S*)?`, get.Path), at.Key("path"), get.Path, "must start with a slash and contain no spaces")
	sv.require(matches(hostHeaderPattern, get.Host), at.Key("host"), get.Host, "must be a host name")

	status := cmp.Or(get.MaxStatus, DefaultMaxStatus)
	sv.require(status >= 200 && status <= 599, at.Key("maxStatus"), strconv.Itoa(status), "must be from 200 to 599")
}

func (sv specValidator) probeValue(at document.Path, n int) {
	sv.require(n >= 0 && n <= maxProbeValue, at, strconv.Itoa(n), fmt.Sprintf("must be from 0 to %d", maxProbeValue))
}
