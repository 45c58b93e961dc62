package kubetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Response is a scripted response. Code 0 simulates a refused connection.
type Response struct {
	Code   int
	Body   string
	Header http.Header
}

// ErrorResponse returns a Response with a Status. details is JSON, or empty.
func ErrorResponse(code int, reason metav1.StatusReason, message, details string) Response {
	if details == "" {
		details = "{}"
	}

	return Response{
		Code: code,
		Body: fmt.Sprintf(
			`{"kind":"Status","apiVersion":"v1","status":"Failure","reason":%q,"message":%q,"details":%s,"code":%d}`,
			reason, message, details, code),
	}
}

// InOrder returns the responses one after another, then the last one forever.
func InOrder(all ...Response) func(string) Response {
	return func(string) Response {
		next := all[0]
		if len(all) > 1 {
			all = all[1:]
		}

		return next
	}
}

// Fake is a scripted API server. It is the Transport of a rest.Config and uses no
// sockets, so it works under synctest.
type Fake struct {
	// Ready serves /readyz without recording the request.
	Ready bool
	// Handler handles a request such as "PATCH /path body". Set it only within Change or a
	// handler.
	Handler func(request string) Response

	mu      sync.Mutex
	got     []string
	accepts []string
	began   time.Time
}

// NewFake returns a Fake with the given handler.
func NewFake(handler func(request string) Response) *Fake {
	return &Fake{Handler: handler, began: time.Now()}
}

// RoundTrip implements http.RoundTripper.
func (f *Fake) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}

	response := Response{Code: http.StatusOK, Body: "ok"}
	if !f.Ready || r.URL.Path != "/readyz" {
		request := strings.TrimSpace(fmt.Sprintf("%s %s %s", r.Method, r.URL.RequestURI(), body))
		f.Change(func() {
			f.got = append(f.got, fmt.Sprintf("%v %s", time.Since(f.began), request))
			f.accepts = append(f.accepts, r.Header.Get("Accept"))
			response = f.Handler(request)
		})
	}

	if err := r.Context().Err(); err != nil {
		return nil, err
	}

	if response.Code == 0 {
		return nil, errors.New("connection refused")
	}

	header := response.Header.Clone()
	if header == nil {
		header = http.Header{}
	}
	if header.Get("Content-Type") == "" {
		header.Set("Content-Type", "application/json")
	}

	return &http.Response{
		StatusCode: response.Code,
		Header:     header,
		Body:       io.NopCloser(strings.NewReader(response.Body)),
		Request:    r,
	}, nil
}

// SetHandler replaces the handler.
func (f *Fake) SetHandler(handler func(request string) Response) {
	f.Change(func() { f.Handler = handler })
}

// Change runs do under the lock that guards the handler.
func (f *Fake) Change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// Requests returns the requests since the last call, with their time since NewFake:
// "12s PATCH /path body".
func (f *Fake) Requests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()

	got := f.got
	f.got = nil
	return got
}

// Accepts returns the Accept header of every request.
func (f *Fake) Accepts() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.accepts
}

// Run runs a function until the test ends.
func Run(t testing.TB, run func(ctx context.Context)) {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })

	t.Cleanup(func() {
		stop()
		running.Wait()
	})
}

// A Log stores log lines.
type Log struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write stores lines.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// Drain returns the lines since the last call.
func (l *Log) Drain() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()

	return l.text.String()
}

// Logger logs into l without the time.
func (l *Log) Logger() *slog.Logger {
	withoutTime := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}

	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
}
