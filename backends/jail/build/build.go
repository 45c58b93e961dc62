// Package build makes images with a builder that is installed on this machine: docker buildx where that works, and
// otherwise buildah. Keel has no builder of its own.
//
// Package compose describes each image in a [Spec]. Package deploy opens a [Session], builds all images, and only then
// delivers them to the jail agent or pushes them to a registry. A failed build therefore changes nothing.
package build

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// The values of Options.Builder.
const (
	Auto    = "auto"
	Docker  = "docker"
	Buildah = "buildah"
)

// Options configure a [Session].
type Options struct {
	Builder string        // empty means Auto
	Timeout time.Duration // for each run of the builder; 0 means no limit
	Out     io.Writer     // gets notes, and the output of a push

	// Dir is Keel's directory for builds, with buildah's images and the lock. Default: [DefaultDir].
	Dir string
	// Protect lists further directories whose file systems a build must not fill.
	Protect []string
}

// DefaultDir returns the current user's directory for builds.
func DefaultDir() string {
	if cache, err := os.UserCacheDir(); err == nil && os.Geteuid() != 0 {
		return cache + "/keel/build"
	}

	return "/var/cache/keel/build"
}

// A builder is an installed program that builds images, and keeps them in its own store under their tags.
type builder interface {
	// prepare returns the command that builds an image, without the flags that all builders share.
	prepare(ctx context.Context, spec *Spec) (command.Cmd, error)
	// explain returns a likely cause for the failure of a build, or "".
	explain(ctx context.Context, spec *Spec) string
	// deliver pushes an image to the receiver at an address, with the login in config.json of the session's directory.
	deliver(ctx context.Context, tag, address string) error
	// push pushes an image to the registry that its tag names, with the user's login.
	push(ctx context.Context, tag string) error
	// tidy removes what the session has left behind, and what earlier builds no longer need.
	tidy(ctx context.Context, hasFailed bool) error
}

// A Session builds images. The sessions of one user take turns, so that none removes or retags the images of another.
type Session struct {
	*workspace

	builder   builder
	lock      *os.File
	preparing sync.Mutex // a builder may write its configuration
	builds    atomic.Int64
	hasFailed atomic.Bool
}

// Open finds a builder, and waits for any other session to end. The caller must close the Session.
func Open(ctx context.Context, o Options) (*Session, error) {
	if runtime.GOOS != "linux" {
		return nil, errors.New("only Linux can build images: build and push the image elsewhere, and name it in the key image")
	}

	if o.Dir == "" {
		o.Dir = DefaultDir()
	}

	w := &workspace{Options: o, runner: command.Exec{}}

	found, err := w.findBuilder(ctx)
	if err != nil {
		return nil, err
	}

	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}

	lock, err := w.lock(ctx)
	if err != nil {
		return nil, err
	}

	return &Session{workspace: w, builder: found, lock: lock}, nil
}

func (w *workspace) findBuilder(ctx context.Context) (builder, error) {
	var dockerErr error

	if w.Builder != Buildah {
		found, err := findDocker(ctx, w)
		if err == nil || w.Builder == Docker {
			return found, err
		}

		dockerErr = fmt.Errorf("; Docker would do too, but %w", err)
	}

	found, err := findBuildah(ctx, w)
	if err != nil {
		return nil, fmt.Errorf("%w%s", err, report.OneLine(dockerErr))
	}

	return found, nil
}

func (w *workspace) lock(ctx context.Context) (*os.File, error) {
	lock, err := os.Open(w.Dir)
	if err != nil {
		return nil, err
	}

	isFree := func() (bool, error) { return tryLock(lock) }

	isLocked, err := isFree()
	if !isLocked {
		w.say("Waiting for another build")
		err = wait.Poll{Interval: 100 * time.Millisecond}.Until(ctx, isFree)
	}

	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}

	return lock, nil
}

// Build builds an image in the builder's store, and returns the builder's ID for it. That is usually the digest of the
// image's configuration. Builds may run at the same time, except as [Spec.MayAffect] says.
func (s *Session) Build(ctx context.Context, spec *Spec, out io.Writer) (id string, err error) {
	defer func() { s.hasFailed.CompareAndSwap(false, err != nil) }()

	s.preparing.Lock()
	cmd, err := s.builder.prepare(ctx, spec)
	s.preparing.Unlock()

	if err != nil {
		return "", err
	}

	idFile := fmt.Sprint(s.Dir, "/id-", s.builds.Add(1))
	defer os.Remove(idFile) //nolint:errcheck // the next session replaces it

	addFlag(&cmd, "iidfile", idFile)

	release, err := spec.addTo(&cmd)
	defer release()

	if err != nil {
		return "", err
	}

	err = s.run(ctx, cmd, out)

	if _, hasExited := errors.AsType[exitError](err); hasExited {
		if cause := s.builder.explain(ctx, spec); cause != "" {
			return "", fmt.Errorf("%w: %s", err, cause)
		}
	}

	if err != nil {
		return "", err
	}

	text, _ := os.ReadFile(idFile) // an unknown ID matches no image

	return strings.TrimSpace(string(text)), nil
}

// Deliver sends a built image to the jail agent.
func (s *Session) Deliver(ctx context.Context, tag string, to jailapi.Receiver) error {
	login := base64.StdEncoding.EncodeToString([]byte("keel:" + to.Password))

	// The password is worthless once the receiver has closed, so a file that a killed process leaves does no harm.
	file, err := s.write("config.json", fmt.Appendf(nil, `{"auths": {%q: {"auth": %q}}}`, to.Address, login))
	if err != nil {
		return err
	}
	defer os.Remove(file) //nolint:errcheck // see above

	return s.builder.deliver(ctx, tag, to.Address)
}

// Push sends a built image to the registry that its tag names.
func (s *Session) Push(ctx context.Context, tag string) error { return s.builder.push(ctx, tag) }

// Close removes unused builds from the builder's store, even if ctx is done, and lets the next session begin.
func (s *Session) Close(ctx context.Context) error {
	return errors.Join(s.builder.tidy(context.WithoutCancel(ctx), s.hasFailed.Load()), s.lock.Close())
}
