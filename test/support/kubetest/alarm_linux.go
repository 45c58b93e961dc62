package kubetest

import (
	"bytes"
	"encoding/json"
	"net/http"
	"testing"
)

// RefuseWrites raises or clears etcd's NOSPACE alarm. While it is raised, writes fail
// with 500; reads and watches still work.
func (s *Server) RefuseWrites(t testing.TB, refuse bool) {
	t.Helper()

	var members struct {
		Header struct {
			MemberID string `json:"member_id"`
		}
	}

	s.callEtcd(t, "/v3/cluster/member/list", map[string]string{}, &members)
	action := "DEACTIVATE"
	if refuse {
		action = "ACTIVATE"
	}

	s.callEtcd(t, "/v3/maintenance/alarm", map[string]string{
		"action":   action,
		"alarm":    "NOSPACE",
		"memberID": members.Header.MemberID,
	}, nil)
}

// callEtcd calls etcd's gRPC API through its JSON gateway.
func (s *Server) callEtcd(t testing.TB, path string, body, into any) {
	t.Helper()

	data, err := json.Marshal(body)
	if err != nil {
		t.Fatal(err)
	}

	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.etcd+path, bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		t.Fatalf("call etcd %s: it returned %s", path, resp.Status)
	}
	if into == nil {
		return
	}

	if err := json.NewDecoder(resp.Body).Decode(into); err != nil {
		t.Fatalf("call etcd %s: %v", path, err)
	}
}
