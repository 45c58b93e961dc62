// Package client is the command line's side of the node API: kinds and subcommands that
// ask a jail agent over its Unix socket.
package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Settings choose the agent. All kinds and subcommands of this package have them.
type Settings struct {
	Socket  string        `flag:"socket" env:"KEEL_SOCKET" for:"apply|diff|get|delete|logs|exec|delete-volume" usage:"for jails: socket of the jail agent"`
	Wait    bool          `flag:"wait" for:"apply|delete" usage:"for jails: wait until the agent is done, and show what it waits for"`
	Timeout time.Duration `flag:"timeout" for:"apply|delete" usage:"for jails: maximum time for one of them"`
}

func settings() Settings { return Settings{Socket: jailapi.Socket, Timeout: 5 * time.Minute} }

func kindSettings() any {
	s := settings()
	return &s
}

// of returns the settings in the environment of a kind.
func of(env plugin.Env) *Settings {
	s, _ := env.Settings.(*Settings) // made by kindSettings
	return s
}

// Time limits of a request. The agent answers within jailapi.Patience.
const (
	connecting = 5 * time.Second
	answering  = jailapi.Patience + 10*time.Second
)

// An answer is that of a request that succeeded.
type answer struct {
	status int
	body   []byte
}

// call sends a request and reads the answer, which must be small. A body is encoded as
// YAML.
func (s *Settings) call(ctx context.Context, pattern, name string, body any) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, answering)
	defer cancel()
	res, err := s.send(ctx, pattern, name, "", body)
	if err != nil {
		return answer{}, err
	}
	defer res.Body.Close() //nolint:errcheck // it was read to its end
	text, err := localfile.ReadAll(res.Body, res.ContentLength)
	if err != nil {
		return answer{}, s.unreachable(ctx, err)
	}
	return answer{res.StatusCode, text}, nil
}

// decode decodes the body. Unknown keys are ignored: the agent may be newer.
func (a answer) decode(into any) error {
	if err := yaml.Unmarshal(a.body, into); err != nil {
		return fmt.Errorf("read the answer of the jail agent: %w: run the same version of keel as the agent", err)
	}
	return nil
}

// send sends a request and returns the answer with its body unread. An answer with a
// status of 300 or more becomes an error with the exit code for it.
func (s *Settings) send(ctx context.Context, pattern, name, query string, body any, headers ...string) (*http.Response, error) {
	var text []byte
	if body != nil {
		var err error
		if text, err = jailapi.Marshal(body, jailapi.YAML); err != nil {
			return nil, err
		}
	}
	if strings.Contains(pattern, "{name}") && (name == "" || name == "." || name == "..") { // another path in a URL
		return nil, &report.ExitError{Code: report.ExitNotFound, Err: fmt.Errorf("nothing is called %q: keel get lists the names", name)}
	}
	method, path := jailapi.Endpoint(pattern, name)
	req, err := http.NewRequestWithContext(ctx, method, "http://keel"+path+query, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", jailapi.YAML)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	transport := &http.Transport{
		DisableKeepAlives:     true,
		DisableCompression:    true,
		ResponseHeaderTimeout: answering,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{Timeout: connecting}).DialContext(ctx, "unix", s.Socket)
		},
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return nil, s.unreachable(ctx, err)
	}
	if res.StatusCode >= http.StatusMultipleChoices {
		defer res.Body.Close() //nolint:errcheck // nothing was written
		return nil, refusal(res)
	}
	return res, nil
}

// maxError is the maximum size of an error that is read.
const maxError = 64 << 10

// refusal returns the error in an answer.
func refusal(res *http.Response) error {
	var said jailapi.Error
	text, _ := io.ReadAll(io.LimitReader(res.Body, maxError)) // the status is enough
	if err := yaml.Unmarshal(text, &said); err != nil || said.Error == "" {
		said.Error = "the jail agent answered " + document.Printable(res.Status) + ": see its log"
	}
	code := report.ExitFailed
	switch res.StatusCode {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge:
		code = report.ExitInvalid
	case http.StatusNotFound:
		code = report.ExitNotFound
	case http.StatusConflict:
		code = report.ExitConflict
	case http.StatusServiceUnavailable:
		code = report.ExitUnreachable
	}
	return &report.ExitError{Code: code, Err: errors.New(said.Error)}
}

// unreachable returns the error for an agent that did not answer.
func (s *Settings) unreachable(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	at := "jail agent at " + document.Printable(s.Socket) + ": "
	var text string
	var timeout net.Error
	switch {
	case errors.Is(err, fs.ErrPermission):
		text = at + "permission denied: run keel as root, or as the user of the agent"
	case errors.Is(err, fs.ErrNotExist), strings.Contains(err.Error(), "connection refused"):
		text = at + "is not running: start it with keel jail-agent, or name its socket with --socket"
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		text = at + "no answer in time: see its log, and try again"
	default:
		text = at + "the connection broke: " + document.Printable(err.Error()) + ": see its log, and try again"
	}
	return &report.ExitError{Code: report.ExitUnreachable, Err: errors.New(text)}
}
