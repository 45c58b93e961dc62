package proxy

import (
	"encoding/json"
	"testing"
)

// After an upgrade, the new process takes over with these messages from one of an earlier release.
func TestHandover_keepsItsKeys(t *testing.T) {
	const (
		release  = `{"release":true}`
		released = `{"version":"v1","digest":"00","problems":{"db":"port in use"},"released":{` +
			`"services":{"web":{"vip":"10.79.0.9:80","replicas":["10.78.1.2:80"]}},` +
			`"dns":"10.79.0.1:53","gateway":"10.78.1.1/24"}}`
	)

	for message, into := range map[string]any{release: new(request), released: new(response)} {
		must(0, json.Unmarshal([]byte(message), into))

		if got := string(must(json.Marshal(into))); got != message {
			t.Errorf("got  %s\nwant %s", got, message)
		}
	}
}
