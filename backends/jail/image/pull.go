package image

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/wait"
)

// A PullError is a failure to resolve, download or unpack an image.
type PullError struct {
	Ref string
	Err error
}

// newPullError prefers the reason why ctx has ended, such as a stalled registry, to its effect.
func newPullError(ctx context.Context, ref string, err error) *PullError {
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}

	return &PullError{Ref: ref, Err: err}
}

func (e *PullError) Error() string {
	return fmt.Sprintf("pull image %s: %v", e.Ref, e.Err)
}

func (e *PullError) Unwrap() error { return e.Err }

// secureTransport refuses plain HTTP, which the library would fall back to for any private address.
type secureTransport struct {
	next     http.RoundTripper
	insecure []string
}

func (t secureTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	local := r.URL.Hostname() == "localhost" || net.ParseIP(r.URL.Hostname()).IsLoopback()
	if r.URL.Scheme != "https" && !local && !slices.Contains(t.insecure, r.URL.Host) {
		return nil, fmt.Errorf("plain HTTP is not allowed unless the agent has --insecure-registry %s", r.URL.Host)
	}

	return t.next.RoundTrip(r)
}

func newTransport(o Options) (http.RoundTripper, error) {
	t := remote.DefaultTransport.(*http.Transport).Clone()
	if o.CAFile != "" {
		pem, err := os.ReadFile(o.CAFile)
		if err != nil {
			return nil, fmt.Errorf("registry-ca: %w", err)
		}

		pool, err := x509.SystemCertPool()
		if err != nil {
			return nil, err
		}
		if !pool.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("registry-ca: %s contains no PEM certificate", o.CAFile)
		}

		t.TLSClientConfig = &tls.Config{RootCAs: pool}
	}

	return secureTransport{t, o.Insecure}, nil
}

// fetch gets the manifest and configuration. Layers are downloaded when they are read.
func (s *Store) fetch(ctx context.Context, text string) (v1.Image, *Image, error) {
	ref, err := name.ParseReference(text)
	if err == nil && slices.Contains(s.o.Insecure, ref.Context().RegistryStr()) {
		ref, err = name.ParseReference(text, name.Insecure)
	}
	if err != nil {
		return nil, nil, err
	}

	found, err := remote.Get(ref, remote.WithContext(ctx), remote.WithPlatform(s.platform()),
		remote.WithTransport(s.transport), remote.WithAuthFromKeychain(keychainOf(ctx)))
	if err != nil {
		return nil, nil, err
	}

	content, err := s.imageOf(found)
	if err != nil {
		return nil, nil, err
	}

	img, err := s.describe(content)
	if err != nil {
		return nil, nil, err
	}

	img.Repository = ref.Context().Name()
	return content, img, nil
}

// Resolve returns the image that a reference names, and changes nothing. It prefers an image
// on this host, unless refresh is set and that image came from a registry. TAG@DIGEST finds an
// imported image for as long as the tag points to it.
func (s *Store) Resolve(ctx context.Context, ref string, refresh bool) (*Image, error) {
	s.mu.Lock()
	local := s.names[canonical(ref)]
	tag, digest, _ := strings.Cut(ref, "@")

	if img := s.names[canonical(tag)]; img != nil && img.Repository == "" && img.Digest == digest {
		local = img
	}

	s.mu.Unlock()

	if local != nil && (!refresh || local.Repository == "") {
		if ok, err := s.exists(ctx, local.ID()); ok || err != nil {
			return local, err
		}
	}

	timeout := min(s.o.Timeout, jailapi.ResponseTimeout*3/4) // a client is waiting

	ctx, cancel := context.WithTimeoutCause(ctx, timeout, stalled(timeout))
	defer cancel()

	_, img, err := s.fetch(ctx, ref)
	if err != nil {
		return nil, newPullError(ctx, ref, err)
	}

	return img, nil
}

func stalled(d time.Duration) error {
	return fmt.Errorf("the registry did not respond within %s", d)
}

// retryInterval is how long Ensure reports a failed pull before it tries again.
const retryInterval = time.Minute

type pull struct {
	complete atomic.Int64
	total    atomic.Int64
	cancel   context.CancelCauseFunc
	done     chan struct{}
	err      error // valid once done is closed
}

func (p *pull) finished() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *pull) progress(img *Image) (jailapi.Progress, error) {
	out := jailapi.Progress{Digest: img.Digest, Complete: p.complete.Load(), Total: p.total.Load()}
	if !p.finished() {
		return out, nil
	}

	out.Done = p.err == nil
	return out, p.err
}

// Ensure starts pulling an image in the background, unless a pull is in progress, and returns
// at once. The pull outlives ctx. The error is the *PullError of a recent attempt.
func (s *Store) Ensure(ctx context.Context, ref string, img *Image) (jailapi.Progress, error) {
	return s.start(ctx, ref, img).progress(img)
}

// Retry forgets a failed pull, so that the next Ensure tries again.
func (s *Store) Retry(img *Image) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if p := s.pulls[img.Digest]; p != nil && p.finished() {
		delete(s.pulls, img.Digest)
	}
}

// Pull pulls an image and reports its progress regularly.
func (s *Store) Pull(ctx context.Context, ref string, img *Image, report func(jailapi.Progress)) error {
	s.Retry(img)
	p := s.start(ctx, ref, img)

	for {
		if err := wait.Signal(p.done).Wait(ctx, time.Second); err != nil {
			return err
		}

		progress, err := p.progress(img)
		if progress.Done {
			err = s.tag(ctx, ref, img) // the image may have been pulled under another name
		}
		if err != nil {
			return err
		}

		report(progress)

		if progress.Done {
			return nil
		}
	}
}

// Fetch resolves a reference unless that has been done before, and pulls its image.
func (s *Store) Fetch(ctx context.Context, ref string, progress func(jailapi.Progress)) error {
	resolved, err := s.Resolve(ctx, ref, false)
	if err != nil {
		return err
	}

	return s.Pull(ctx, ref, resolved, progress)
}

func (s *Store) start(ctx context.Context, ref string, img *Image) *pull {
	s.mu.Lock()
	defer s.mu.Unlock()

	if p := s.pulls[img.Digest]; p != nil {
		return p
	}

	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	p := &pull{cancel: cancel, done: make(chan struct{})}
	s.pulls[img.Digest] = p

	s.running.Go(func() {
		defer cancel(nil)

		s.slots <- struct{}{}
		defer func() { <-s.slots }()

		keep := time.Duration(0)
		if err := s.download(ctx, ref, img, p); err != nil {
			p.err = newPullError(ctx, ref, err)
			keep = retryInterval
		}

		close(p.done)
		time.AfterFunc(keep, func() { s.Retry(img) })
	})

	return p
}

func (s *Store) download(ctx context.Context, ref string, img *Image, p *pull) error {
	err := s.create(ctx, img.ID(), func(u *unpacker) error {
		if img.Repository == "" {
			return errors.New("the imported image is gone: import it again")
		}

		watchdog := time.AfterFunc(s.o.Timeout, func() { p.cancel(stalled(s.o.Timeout)) })
		defer watchdog.Stop()

		content, _, err := s.fetch(ctx, img.Repository+"@"+img.Digest)
		if err != nil {
			return err
		}

		manifest, err := content.Manifest()
		if err != nil {
			return err
		}

		if err := s.layers.claim(img, manifest.Layers); err != nil {
			return err
		}

		u.cache = s.layers
		u.leaveFree(s.layers.missing(manifest.Layers))

		err = u.image(ctx, content, func(n int, total int64) {
			watchdog.Reset(s.o.Timeout)
			p.complete.Add(int64(n))
			p.total.Store(total)
		})
		if err != nil {
			return err
		}

		watchdog.Stop()
		s.shareWithRelative(ctx, u.dir, s.layers.relatives(img, manifest.Layers))

		return nil
	})
	if err != nil {
		return err
	}

	return s.tag(ctx, ref, img)
}

// shareWithRelative shares the files of a new image with the first of its relatives that is complete.
func (s *Store) shareWithRelative(ctx context.Context, dir string, relatives []string) {
	for _, id := range relatives {
		if exists, _ := s.exists(ctx, id); exists { // sharing only saves space
			shareFiles(ctx, dir, s.o.Driver.Datasets.Path(s.dataset(id)))
			return
		}
	}
}
