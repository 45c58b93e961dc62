// Package jailapi defines the HTTP API of jail agents and control planes. [Endpoints] says
// who may call what.
//
// Bodies are YAML, or JSON if the header Accept requests it. Requests may have either.
// Names are as in package jail. A response with status 400 or more has an [Error].
package jailapi

import (
	"encoding/json"
	"net/url"
	"strings"
)

// Socket is the default path of the agent's socket. Its directory belongs to the agent.
const Socket = "/var/run/keel/jail-agent.sock"

// The endpoints, as patterns of [net/http.ServeMux]. An unknown name is 404. A response does
// not wait for the host unless its comment reports it.
const (
	// PutJail stores a document of kind Jail, and runs the jail once. The response is
	// Applied: 200 if the jail is as declared, 202 if it is stored and the agent still
	// works on it (see LastError). It comes within ResponseTimeout, even if the run takes longer.
	// Nothing is stored after 400 (invalid), 409 (a field that cannot change, or the
	// address of another jail), 503 (the agent is busy) and 507 (does not fit the host).
	// With ?recreate=true, immutable fields may change and the image's tag is resolved again.
	PutJail = "PUT /jails/{name}"
	// GetJails lists []JailStatus, sorted by name.
	GetJails = "GET /jails"
	// GetJail returns a JailStatus.
	GetJail = "GET /jails/{name}"
	// DeleteJail deletes a jail and keeps its volumes. 200: it is gone. 202: the agent
	// still works on it, and the response is a JailStatus. It comes within ResponseTimeout.
	DeleteJail = "DELETE /jails/{name}"
	// DiffJail compares a document with the host and changes nothing. The response is a
	// Comparison. The jail need not exist. It comes within ResponseTimeout.
	DiffJail = "POST /jails/{name}/diff"
	// GetLogs returns the output of the jail's command as text/plain, the oldest first.
	// With ?follow=true the response continues until the client closes the connection.
	// With ?tail=N it starts with the last N lines. ?since= takes a duration or an RFC 3339 time,
	// and leaves out earlier lines. With ?timestamps=true each line begins with its time.
	// With ?failedUpdate=true it returns only the last lines of the version that failedUpdate in the status is about.
	GetLogs = "GET /jails/{name}/logs"
	// ExecJail runs a command in a jail that runs or keeps crashing. The body is an Exec. After status
	// 101 the connection has Frames. 409: the jail is stopped, or not created yet.
	ExecJail = "POST /jails/{name}/exec"
	// StopJail stops a jail until StartJail, even across reboots. It responds like PutJail.
	StopJail = "POST /jails/{name}/stop"
	// StartJail starts a stopped or finished jail. It responds like PutJail.
	StartJail = "POST /jails/{name}/start"
	// RestartJail stops a jail and starts it again. It responds like PutJail.
	RestartJail = "POST /jails/{name}/restart"
	// SignalJail sends the signal in the query parameter signal, such as SIGHUP, to the command of a jail.
	SignalJail = "POST /jails/{name}/signal"
	// Shutdown begins to stop all jails gracefully. They start again with the next agent.
	Shutdown = "POST /shutdown"
	// GetUsage lists []Usage, sorted by name. It measures for one to six seconds.
	GetUsage = "GET /usage"
	// GetImages lists []Image, sorted by name. It waits for the host.
	GetImages = "GET /images"
	// PullImage pulls an image. The response is a stream of Progress, one JSON value per line.
	PullImage = "POST /images/{name}/pull"
	// ImportImage imports the archive in the body, and responds with 200 when it is unpacked.
	ImportImage = "PUT /images/{name}"
	// DeleteImage removes an image by name or digest. 409: a jail uses it.
	DeleteImage = "DELETE /images/{name}"
	// PruneImages removes the pulled images that no jail uses, and unfinished downloads. The response is Pruned.
	PruneImages = "POST /images/prune"
	// GetVolumes lists []Volume, sorted by name. It waits for the host.
	GetVolumes = "GET /volumes"
	// GetVolume returns a Volume. It waits for the host.
	GetVolume = "GET /volumes/{name}"
	// DeleteVolume destroys a volume with its data, and waits for the host. 409: a jail
	// declares it.
	DeleteVolume = "DELETE /volumes/{name}"
)

// Grace is a query parameter of PutJail, StopJail, RestartJail and DeleteJail on a host: a duration that replaces the
// jail's stopGracePeriod this once.
const Grace = "grace"

// Expand returns the method and the path of an endpoint. name is ignored if the endpoint
// has none.
func Expand(pattern, name string) (method, path string) {
	method, path, _ = strings.Cut(pattern, " ")
	return method, strings.Replace(path, "{name}", url.PathEscape(name), 1)
}

// Types of a body.
const (
	YAML = "application/yaml"
	JSON = "application/json"
)

// Accepted returns the type of body that a header Accept requests.
func Accepted(accept string) string {
	if strings.Contains(accept, JSON) {
		return JSON
	}
	return YAML
}

// Marshal encodes v as YAML or JSON.
func Marshal(v any, contentType string) ([]byte, error) {
	if contentType != JSON {
		return marshalYAML(v)
	}

	text, err := json.MarshalIndent(v, "", "  ")
	return append(text, '\n'), err
}
