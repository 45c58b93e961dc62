package healthcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// StaticPods records the static pods of a node before an update.
type StaticPods struct {
	// Dir is the directory of the manifests. It is empty if the kubelet has no such directory.
	Dir  string    `json:"dir,omitempty"`
	Time time.Time `json:"time,omitzero"`
	// Working names the static pods that were running and passed their probes.
	Working []string `json:"working,omitempty"`
	// Files maps each manifest, and each file that a control-plane component reads, to its fingerprint.
	Files map[string]string `json:"files,omitempty"`
}

// staticRuntime is the part of cri.Runtime that describes static pods.
type staticRuntime interface {
	StaticPods(ctx context.Context) (map[string]cri.StaticPod, error)
	LogPath(ctx context.Context, container string) string
}

// A staticWatch implements the health check of static pods. It tracks them by name, because an edit of its manifest
// gives a pod a new UID. It asks the container runtime, and so works while the API server is down.
type staticWatch struct {
	root    string
	node    string
	runtime staticRuntime
	now     func() time.Time
	before  StaticPods
	// requiresEffect is set if a component must restart after a change to one of its inputs.
	requiresEffect bool

	restart restartGrace
	// apiServerBack is when the newest container of the API server was first seen working, if it is newer than the
	// baseline.
	apiServerBack time.Time
	// unblocked maps a pod's name to the last time at which a pod that it may depend on was seen down. Crashes before
	// that time are not held against the pod: for example, kube-apiserver exits while etcd is down.
	unblocked map[string]time.Time
	// firstCrash maps POD/CONTAINER to the ID of the container's first instance that crashed during the update and after
	// the time in unblocked.
	firstCrash map[string]string
}

func (checker Checker) staticWatch(before StaticPods, spec *v1alpha1.Rollout) *staticWatch {
	return &staticWatch{
		root:           checker.Root,
		node:           checker.Node,
		runtime:        checker.runtime(),
		now:            checker.Now,
		before:         before,
		requiresEffect: !spec.Skips(v1alpha1.CheckInEffect),
		restart:        restartGrace{downSince: map[string]time.Time{}},
		unblocked:      map[string]time.Time{},
		firstCrash:     map[string]string{},
	}
}

// A snapshot is the state of the static pods at one moment.
type snapshot struct {
	view      *host.View
	manifests []manifest
	files     map[string]string // fingerprints
	pods      map[string]cri.StaticPod
}

// look reads the static pod manifests in dir and the state of their pods, and passes both to use.
// The snapshot can read the host's files only until use returns.
func (w *staticWatch) look(ctx context.Context, dir string, use func(snapshot) error) error {
	view, err := host.OpenView(w.root)
	if err != nil {
		return err
	}
	defer view.Close() //nolint:errcheck // only read

	s := snapshot{view: view}

	s.manifests, err = readManifests(view, dir)
	if err != nil {
		return err
	}

	var files []string
	for _, m := range s.manifests {
		files = append(append(files, m.file), m.inputs()...)
	}

	s.files, err = fingerprints(view, files)
	if err != nil {
		return err
	}

	if len(s.manifests) > 0 {
		s.pods, _ = w.runtime.StaticPods(ctx) // on error no pod counts as running; another check reports it
	}

	return use(s)
}

func (w *staticWatch) survey(ctx context.Context, dir string) (StaticPods, error) {
	if dir == "" {
		return StaticPods{}, nil
	}

	found := StaticPods{Dir: dir, Time: w.now()}

	err := w.look(ctx, dir, func(s snapshot) error {
		found.Files = s.files

		for _, m := range s.manifests {
			for range health.BaselineAttempts {
				if m.Name != "" && checkRuns(ctx, m, s.pods[m.nameOn(w.node)]) == nil {
					found.Working = append(found.Working, m.Name)
					break
				}
			}
		}

		return nil
	})

	return found, err
}

var errNotRunning = errors.New("is not running")

// checkRuns returns nil if all containers of a pod run and pass their probes. Otherwise the error completes a sentence
// that begins with the pod's name, as in "is not running".
func checkRuns(ctx context.Context, m manifest, pod cri.StaticPod) error {
	for _, c := range m.Spec.Containers {
		if !pod.Containers[c.Name].Running {
			return errNotRunning
		}

		if err := runProbes(ctx, c); err != nil {
			return err
		}
	}

	return nil
}

func (w *staticWatch) checks() []health.Check {
	if w.before.Dir == "" {
		return nil
	}

	return []health.Check{{
		Name: v1alpha1.CheckStaticPods,
		Run: func(ctx context.Context, applied bool) error {
			return w.look(ctx, w.before.Dir, func(s snapshot) error { return w.check(ctx, s, applied) })
		},
		Restarting:   func() bool { return w.restart.covers(w.now()) },
		PassedBefore: true,
		QuotesConfig: true,
	}}
}

func (w *staticWatch) check(ctx context.Context, s snapshot, applied bool) error {
	if err := w.checkManifests(s); err != nil {
		return &health.DecisiveError{Err: err}
	}

	for i, m := range s.manifests {
		isRequired := slices.Contains(w.before.Working, m.Name) || w.isEdited(s, m.file)
		mayFinish := m.Spec.RestartPolicy != "" && m.Spec.RestartPolicy != "Always"

		if !isRequired || mayFinish || m.Name == "" {
			continue
		}

		if err := w.checkPod(ctx, s, m); err != nil {
			for _, dependent := range s.manifests[i+1:] {
				w.unblocked[dependent.Name] = w.now()
			}

			return fmt.Errorf("%s %w", m.Name, err)
		}
	}

	if applied && w.requiresEffect {
		return w.checkInputsAreRead(s)
	}

	return nil
}

func (w *staticWatch) isEdited(s snapshot, file string) bool {
	return s.files[file] != w.before.Files[file]
}

// writtenAt returns when a file was last written, or the zero time if it was not written since the baseline. A rollback
// that restores the original content counts as a write, but a change of the mode alone does not.
func (w *staticWatch) writtenAt(s snapshot, file string) time.Time {
	info, err := s.view.Stat(file)

	switch {
	case err != nil, s.files[file] == "":
		return time.Time{}
	case w.isEdited(s, file):
		return info.ChangeTime()
	case info.ModTime().After(w.before.Time) && info.ModTime().Before(w.now()):
		return info.ModTime()
	default:
		return time.Time{}
	}
}

// isTouched reports whether the update has written the manifest of a pod, or a file that the pod's flags refer to.
func (w *staticWatch) isTouched(s snapshot, m manifest) bool {
	return slices.ContainsFunc(append(m.inputs(), m.file), func(file string) bool {
		return w.isEdited(s, file) || !w.writtenAt(s, file).IsZero()
	})
}

// checkManifests fails if the update has left the manifests in a state that waiting cannot fix: an edited file is not a
// valid Pod, two files declare the same pod, or a control-plane component has lost its manifest. The kubelet would then
// stop the pod permanently, or ignore the edit.
func (w *staticWatch) checkManifests(s snapshot) error {
	for _, m := range s.manifests {
		if m.Name == "" && w.isEdited(s, m.file) {
			return fmt.Errorf("%s is not a valid Pod", m.file)
		}

		for _, other := range s.manifests {
			if other.file != m.file && other.nameOn(w.node) == m.nameOn(w.node) && w.isEdited(s, m.file) {
				return fmt.Errorf("%s declares the same pod as %s, and the kubelet runs only one: "+
					"move one of the files out of the directory", other.file, m.file)
			}
		}
	}

	for _, name := range w.before.Working {
		if isComponent(name) && !slices.ContainsFunc(s.manifests, func(m manifest) bool { return m.Name == name }) {
			return fmt.Errorf("%s no longer has a manifest in %s", name, w.before.Dir)
		}
	}

	return nil
}

// checkPod returns an error if the static pod of m does not work, or if the kubelet may still
// replace it after an edit of its manifest. The error text is meant to follow the pod's name, as in
// "has not restarted". If the pod is down for an expected restart, checkPod notes that in
// w.restart, so that failing checks are tolerated for a while.
func (w *staticWatch) checkPod(ctx context.Context, s snapshot, m manifest) error {
	pod := s.pods[m.nameOn(w.node)]
	written := w.writtenAt(s, m.file)

	// Wait for a new pod only for replacementTime. After an edit that changes only a comment, the kubelet keeps the old
	// pod.
	isOutdated := pod.Created.Before(written) && w.now().Sub(written) < m.replacementTime()

	err := checkRuns(ctx, m, pod)
	if err == nil && isOutdated {
		return fmt.Errorf("has not restarted: %w", health.ErrUnconfirmed)
	}
	if err == nil {
		isNew := startedAfter(pod, w.before.Time) && startedAfter(pod, w.apiServerBack)
		if m.Name == apiServer && isNew {
			w.apiServerBack = w.now()
		}

		return nil
	}

	if crashed := w.secondCrash(m, pod); crashed != "" && !isOutdated && w.isTouched(s, m) {
		return &health.DecisiveError{Err: errors.New("keeps exiting: " + lastLine(s.view, w.runtime.LogPath(ctx, crashed)))}
	}

	if w.isBackingOff(m, pod) {
		w.restart.extend(m.Name, w.now())
	}

	isTouched := func(m manifest) bool { return w.isTouched(s, m) }
	if slices.ContainsFunc(s.manifests, isTouched) || startedAfter(pod, w.before.Time) {
		w.restart.noteDown(m.Name, w.now())
	}

	return err
}

// isBackingOff reports whether a pod exited while a pod that it depends on was down, and may still be waiting in the
// kubelet's crash loop backoff.
func (w *staticWatch) isBackingOff(m manifest, pod cri.StaticPod) bool {
	const maxCrashLoopBackOff = 5 * time.Minute

	unblocked := w.unblocked[m.Name]

	for _, c := range pod.Containers {
		if c.Exited && c.Created.Before(unblocked) {
			return w.now().Sub(unblocked) < maxCrashLoopBackOff
		}
	}

	return false
}

// apiServerRestarted returns when this node's API server came back from its last restart, or the zero time if it has not
// restarted since the baseline.
func (w *staticWatch) apiServerRestarted() time.Time { return w.apiServerBack }

// startedAfter reports whether any container of a pod was created after t.
func startedAfter(pod cri.StaticPod, t time.Time) bool {
	for _, c := range pod.Containers {
		if c.Created.After(t) {
			return true
		}
	}

	return false
}

// secondCrash returns the ID of an exited container if that container has crashed at least twice during the update, and
// otherwise "". It remembers the first crash of each container in w.firstCrash.
func (w *staticWatch) secondCrash(m manifest, pod cri.StaticPod) string {
	for _, spec := range m.Spec.Containers {
		c := pod.Containers[spec.Name]
		key := m.Name + "/" + spec.Name
		hasCrashed := c.Exited && c.Created.After(w.before.Time) && c.Created.After(w.unblocked[m.Name])

		switch first := w.firstCrash[key]; {
		case !hasCrashed, first == c.ID:
		case first == "":
			w.firstCrash[key] = c.ID
		default:
			return c.ID
		}
	}

	return ""
}

// logLine matches a line of a container's log, and captures the message without the prefixes of the CRI and of klog. It
// does not match indented lines, such as those of a usage text or a stack trace.
var logLine = regexp.MustCompile(`(?m)^\S+ std\w+ F (?:[EF]\d{4} [^\]]*\] )?(\S.*)$`)

var errorWords = regexp.MustCompile(`(?i)error|fail|fatal|panic|not defined`)

// lastLine returns the last line of a container's log that looks like an error. If there is none, it returns a
// reference to the log file.
func lastLine(view *host.View, file string) string {
	text, _ := view.Read(file, maxFileSize)

	for _, match := range slices.Backward(logLine.FindAllSubmatch(text, -1)) {
		if errorWords.Match(match[1]) {
			return document.Cut(string(match[1]), v1alpha1.MaxMessage)
		}
	}

	return "see " + file
}

// checkInputsAreRead fails if a control-plane component has not restarted since one of its input files changed. Some
// components reload a file while they run, but they ignore an invalid file, and fail only at their next start.
func (w *staticWatch) checkInputsAreRead(s snapshot) error {
	const format = `%[1]s has not read the changed %[2]s, so the change is untested: ` +
		`add a named command resource with onChange that runs "pkill -f ^%[1]s || true"`

	for _, m := range s.manifests {
		for _, c := range s.pods[m.nameOn(w.node)].Containers {
			for _, file := range m.inputs() {
				isRemoved := s.files[file] == "" && c.Created.Before(w.before.Time)

				if c.Running && w.isEdited(s, file) && (isRemoved || c.Created.Before(w.writtenAt(s, file))) {
					return fmt.Errorf(format, m.Name, file)
				}
			}
		}
	}

	return nil
}

// restartTimeout is how long a part of the control plane may take to stop and to start again.
const restartTimeout = 2 * time.Minute

// A restartGrace is the period in which failing checks do not count against an update, because a part of the control
// plane is restarting. After the component is back, the period continues for as long as the component was down, because
// its clients retry with exponential backoff. It ends if a component stays down for restartTimeout.
type restartGrace struct {
	// downSince is when each pod was first seen down. It is tracked for each pod, because one restart can cause the
	// next.
	downSince map[string]time.Time
	until     time.Time
}

func (g *restartGrace) noteDown(pod string, now time.Time) {
	if g.downSince[pod].IsZero() {
		g.downSince[pod] = now
	}

	down := now.Sub(g.downSince[pod])

	if until := now.Add(down + health.Timeout); down >= restartTimeout {
		g.until = time.Time{}
	} else if until.After(g.until) {
		g.until = until
	}
}

// extend allows more time for a restarting control-plane pod before the update counts as failed.
// The pod gets the full restartTimeout again, and failing health checks are tolerated for half that
// time, which is enough for a leader election.
func (g *restartGrace) extend(pod string, now time.Time) {
	g.downSince[pod] = now
	g.until = now.Add(restartTimeout / 2)
}

func (g *restartGrace) covers(now time.Time) bool { return now.Before(g.until) }
