package acme

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/tlspu/keel/core/wait"
)

// serveTimeout limits the wait for the web server to serve a challenge. It is long enough to pull the server's image
// first.
const serveTimeout = 5 * time.Minute

// A Challenge is a pending HTTP-01 challenge (RFC 8555, section 8.3). Path and Response contain only letters, digits
// and the characters "/._-", so they are safe to put in the configuration of a web server.
type Challenge struct {
	Path     string
	Response string

	served wait.Signal
}

// Served lets the order continue. Call it once the web server on port 80 answers requests for Path with Response.
func (c *Challenge) Served() { c.served.Notify() }

// Challenges returns the HTTP-01 challenges that must be served before the order of a certificate can continue.
// [Manager.Changed] signals new ones.
func (m *Manager) Challenges(name string) []*Challenge {
	m.challengesMu.Lock()
	defer m.challengesMu.Unlock()

	return slices.Clone(m.challenges[name])
}

func (m *Manager) setChallenges(name string, challenges []*Challenge) {
	m.challengesMu.Lock()
	defer m.challengesMu.Unlock()

	if len(challenges) == 0 {
		delete(m.challenges, name)
	} else {
		m.challenges[name] = challenges
	}

	m.changed.Notify()
}

// An httpSolver solves the HTTP-01 challenges of one order. It publishes them all at once, so that the web server has
// to reload only once.
type httpSolver struct {
	*certificate

	pending   []*Challenge
	published int // how many of pending are already being served
}

func (s *httpSolver) Present(_ context.Context, challenge acme.Challenge) error {
	// Validate the token, because it becomes part of the configuration of a web server.
	safe := regexp.MustCompile(`^[A-Za-z0-9_-]{1,128}$`)
	if !safe.MatchString(challenge.Token) {
		return errors.New("the CA sent a malformed token")
	}

	if !slices.Contains(s.Hosts, challenge.Identifier.Value) {
		return fmt.Errorf("the CA sent a challenge for %q, which was not requested", challenge.Identifier.Value)
	}

	path := challenge.HTTP01ResourcePath()
	if !slices.ContainsFunc(s.pending, func(other *Challenge) bool { return other.Path == path }) {
		s.pending = append(s.pending, &Challenge{
			Path:     path,
			Response: challenge.KeyAuthorization,
			served:   wait.NewSignal(),
		})
	}

	return nil
}

func (s *httpSolver) Wait(ctx context.Context, _ acme.Challenge) error {
	if s.published == len(s.pending) {
		return nil
	}

	s.setChallenges(s.name, s.pending)

	select {
	case <-s.pending[len(s.pending)-1].served:
		s.published = len(s.pending)
		return nil
	case <-time.After(serveTimeout):
		return errors.New("nginx does not serve the HTTP-01 challenge: see keel get jails ingress on the node")
	case <-ctx.Done():
		return ctx.Err()
	}
}

// CleanUp does nothing, because certificate.order withdraws all challenges when the order has ended.
func (*httpSolver) CleanUp(context.Context, acme.Challenge) error { return nil }
