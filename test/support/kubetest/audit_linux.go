package kubetest

import (
	"bufio"
	"encoding/json"
	"os"
	"testing"
	"time"
)

// AuditLog returns the path of the audit log. An entry may be written after the client
// has received the response.
func (s *Server) AuditLog() string { return s.path("audit.log") }

// Request is an entry in the audit log.
type Request struct {
	Verb        string // get, list, watch, create, update, patch, delete, deletecollection; for other paths the HTTP method
	Path        string // with the query
	Group       string
	Resource    string
	Subresource string
	Namespace   string
	Name        string
	User        string
	UserAgent   string
	Code        int
	At          time.Time     // arrival
	Took        time.Duration // until the end of the response; for a watch, until its start
}

// Writes reports whether the request can change something.
func (r Request) Writes() bool {
	switch r.Verb {
	case "create", "update", "patch", "delete", "deletecollection":
		return true
	}

	return false
}

// auditEvent is the part of a line of the audit log that a Request needs.
type auditEvent struct {
	Stage      string
	Verb       string
	RequestURI string
	UserAgent  string
	User       struct{ Username string }
	ObjectRef  struct {
		APIGroup    string
		Resource    string
		Subresource string
		Namespace   string
		Name        string
	}
	ResponseStatus           struct{ Code int }
	RequestReceivedTimestamp time.Time
	StageTimestamp           time.Time
}

// Requests lists the requests that arrived at or after from, in the order of their responses.
// A watch is listed once, when it has started.
func (s *Server) Requests(t testing.TB, from time.Time) []Request {
	t.Helper()

	f, err := os.Open(s.AuditLog())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()

	var all []Request
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, 1<<20)

	for lines.Scan() {
		var e auditEvent
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			break // the last line is incomplete
		}

		// A watch that fails at its start counts too.
		begun := e.Verb == "watch" && e.ResponseStatus.Code == 200
		if begun != (e.Stage == "ResponseStarted") || e.RequestReceivedTimestamp.Before(from) {
			continue
		}

		all = append(all, Request{
			Verb:        e.Verb,
			Path:        e.RequestURI,
			Group:       e.ObjectRef.APIGroup,
			Resource:    e.ObjectRef.Resource,
			Subresource: e.ObjectRef.Subresource,
			Namespace:   e.ObjectRef.Namespace,
			Name:        e.ObjectRef.Name,
			User:        e.User.Username,
			UserAgent:   e.UserAgent,
			Code:        e.ResponseStatus.Code,
			At:          e.RequestReceivedTimestamp,
			Took:        e.StageTimestamp.Sub(e.RequestReceivedTimestamp),
		})
	}

	if err := lines.Err(); err != nil {
		t.Fatal(err)
	}

	return all
}
