package kataagent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/restart"
)

// A server is the API server as a target needs it.
type server interface {
	// node returns the agent's Node: what is known, or the answer to a new request if
	// fresh is set.
	node(ctx context.Context, fresh bool) (node, error)
	// source returns the content that a Ref names, or nil if there is none. fresh is that
	// of node.
	source(ctx context.Context, ref kata.Ref, fresh bool) ([]byte, error)
	// patch changes keys of the Node in one request; nil removes a key. It returns
	// errConflict if the Node is no longer n.
	patch(ctx context.Context, n node, changes map[string]any) (node, error)
}

// errConflict is the error for a Node that has changed since it was read.
var errConflict = errors.New("the Node was changed at the same time: the next try begins again")

// A target is the file on the host and the record of its restarts on the Node, for one run.
type target struct {
	tree    *host.Tree // of directory
	server  server
	run     command.Runner
	uid     int // owner of the file
	gid     int
	metrics *metrics
	note    func(sentence string)

	mu    sync.Mutex // Observe may run concurrently
	fresh bool       // ask the API server
	own   *node      // nil: not read yet
	want  want
	file  file
}

// ID returns the file's path.
func (t *target) ID() string { return path }

// Forget makes the next Observe ask the API server. The run then uses that answer and
// those to its own changes: what a watch knows may be older.
func (t *target) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fresh, t.own = true, nil
	t.tree.Forget()
}

// A want is what the Node asks for.
type want struct {
	ref     kata.Ref
	release bool   // there is no reference: remove the file and the record
	content []byte // nil: no file
}

// hash returns the value of the annotation that says that this is applied.
func (w want) hash() string {
	if w.content == nil {
		return kata.Absent
	}
	return kata.Hash(w.content)
}

// Leaves of the target.
const (
	contentLeaf = "content"
	recordLeaf  = "record"
)

// Observe compares the file with the source and reads which restart is pending. It fails
// if anything of this is invalid or unknown: then nothing must change.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.own == nil {
		if err := t.read(ctx); err != nil {
			return nil, nil, err
		}
	}
	if t.file, err = readFile(t.tree); err != nil {
		return nil, nil, err
	}
	leaf := func(name string, should, is any) {
		declared = append(declared, drift.Field{Path: drift.Path{name}, Value: should})
		observed = append(observed, drift.Field{Path: drift.Path{name}, Value: is})
	}
	switch {
	case t.want.release && len(t.own.record()) == 0:
		// Nobody asked for this agent, or it has done its last work.
		leaf(contentLeaf, drift.Skip{Reason: "the Node has no label " + kata.Label}, t.file.hash())
	case t.foreign():
		leaf(contentLeaf, drift.Skip{Reason: foreign}, t.file.hash())
	case t.want.content == nil:
		leaf(contentLeaf, nil, t.file.hash())
	default:
		leaf(contentLeaf, t.want.hash(), t.file.hash())
		leaf("mode", fmt.Sprintf("%04o", perm(t.want.ref)), t.file.mode(t.want.ref))
		leaf("owner", fmt.Sprintf("%d:%d", t.uid, t.gid), t.file.owner())
	}
	var unit any
	if due := t.due(); due != "" {
		unit = due
	}
	leaf(restart.Field, nil, unit)
	switch {
	case t.want.release:
		leaf(recordLeaf, []string{}, t.own.record())
	case t.want.content != nil:
		rec, _ := t.own.restarted()
		leaf(recordLeaf, t.want.ref.RestartService, rec.Unit)
	}
	return declared, observed, nil
}

// read reads the Node and the source.
func (t *target) read(ctx context.Context) error {
	n, err := t.server.node(ctx, t.fresh)
	if err != nil {
		return err
	}
	text, ok := n.keys[kata.RefAnnotation]
	w := want{release: !ok}
	if ok {
		if w.ref, err = kata.ParseRef(text); err != nil {
			return fmt.Errorf("%w: %s stays as it is", err, path)
		}
		if w.content, err = t.server.source(ctx, w.ref, t.fresh); err != nil {
			return err
		}
		if err := valid(w.content); err != nil {
			return fmt.Errorf("%s: %w: %s stays as it is", title(w.ref), err, path)
		}
	}
	t.own, t.want = &n, w
	return nil
}

// due returns the unit with a pending restart, or "". A restart is required for each
// content that the Node does not say was applied, and after the removal of one that was.
func (t *target) due() string {
	applied := t.own.keys[kata.AppliedAnnotation]
	rec, unread := t.own.restarted()
	pending := unread || rec.State == kata.Pending
	switch {
	case applied == "" && t.want.content == nil && !t.unrecorded():
		return ""
	case applied == t.want.hash() && !pending:
		return ""
	}
	return t.unit()
}

// unit returns the service that uses the file, or "" if nobody knows.
func (t *target) unit() string {
	if t.want.release {
		return t.own.unit()
	}
	return t.want.ref.RestartService
}

// unrecorded reports whether the host has a file that must be removed, and the Node does not
// say that one was applied. A killed agent may have written it, or an operator.
func (t *target) unrecorded() bool {
	return t.want.content == nil && t.file.there && t.own.keys[kata.AppliedAnnotation] == "" && !t.foreign()
}

const foreign = "no agent has recorded that it wrote the file"

// foreign reports whether the file is an operator's: the Node never had a reference for it.
func (t *target) foreign() bool {
	return t.want.release && t.file.there && t.own.keys[kata.AppliedAnnotation] == "" && t.own.unit() == ""
}

// Plan writes or removes the file, and then restarts the unit.
func (t *target) Plan(_ context.Context, r drift.Report) ([]drift.Step, error) {
	var steps []drift.Step
	add := func(text string, do func(context.Context) (bool, error), writes ...string) {
		s := drift.Step{Field: "delivery", Text: text, Do: do}
		for _, leaf := range writes {
			s.Writes = append(s.Writes, drift.Path{leaf})
		}
		steps = append(steps, s)
	}
	drifts := func(leaf string) bool {
		f, ok := r.At(drift.Path{leaf})
		return ok && f.Verdict == drift.Drift
	}
	unit := t.due()
	if t.unrecorded() {
		// Without this record a kill after the removal would lose the restart.
		add("record the file that is there", t.record(t.file.sum, kata.Pending), recordLeaf)
	}
	switch {
	case t.want.content == nil && drifts(contentLeaf):
		add("remove "+path, t.remove, contentLeaf)
	case drifts(contentLeaf), drifts("mode"), drifts("owner"):
		if t.own.keys[kata.AppliedAnnotation] == "" && t.own.unit() == "" {
			// Without this record nobody would remove the file if the reference goes now.
			add("record that the agent writes the file", t.begin, recordLeaf)
		}
		add("write "+path, t.write, contentLeaf, "mode", "owner")
	}
	switch {
	case unit != "":
		add("restart "+unit, t.restart(unit), restart.Field, recordLeaf)
	case t.want.release && drifts(recordLeaf):
		add("remove label and annotations of the Node", t.release, recordLeaf)
	case drifts(recordLeaf):
		add("record that "+t.want.ref.RestartService+" uses the file", t.record(t.want.hash(), kata.Done), recordLeaf)
	}
	return steps, nil
}

func (t *target) write(ctx context.Context) (changed bool, err error) {
	changed, err = writeFile(ctx, t.tree, t.want, t.uid, t.gid)
	if changed {
		t.metrics.wrote(t.own.keys[kata.AppliedAnnotation] == t.want.hash())
	}
	return changed, err
}

func (t *target) remove(context.Context) (changed bool, err error) {
	changed, err = t.tree.Remove(name)
	if changed {
		t.metrics.deletes.Inc()
	}
	return changed, inDirectory(err)
}

// record returns the action that records a content without a restart: done if 5-Spot's
// agent has applied it, pending if a killed agent or an operator may have written it.
func (t *target) record(hash, state string) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		rec := kata.Restarted{Hash: hash, Unit: t.unit(), State: state}
		return true, t.set(ctx, map[string]any{kata.AppliedAnnotation: hash, kata.RestartedAnnotation: rec.String()})
	}
}

// begin records the first write. Nothing is applied yet.
func (t *target) begin(ctx context.Context) (bool, error) {
	rec := kata.Restarted{Hash: t.want.hash(), Unit: t.unit(), State: kata.Pending}
	return true, t.set(ctx, map[string]any{kata.RestartedAnnotation: rec.String()})
}

// restart returns the step that records that a unit must be restarted, restarts it, and
// records the proof.
func (t *target) restart(unit string) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		p := restart.Pending{
			Journal: &journal{t, unit}, Run: t.run, Note: t.note, Plain: true, Final: t.want.release,
			RemoveHint:      "correct restartService in the KataConfig, or in the Node's annotation " + kata.RefAnnotation,
			UnreachableHint: "run the agent in a privileged pod with hostPID, on a host with systemd",
		}
		err := p.Verify(ctx)
		return err == nil, err
	}
}

// release lets the Node go. The DaemonSet then removes this agent.
func (t *target) release(ctx context.Context) (bool, error) {
	if t.foreign() {
		t.note(path + " stays: " + foreign)
	} else if applied := t.own.keys[kata.AppliedAnnotation]; applied != "" && applied != kata.Absent {
		t.note("the file was removed, and no record says which service used it: restart that service")
	}
	changes := map[string]any{}
	for _, key := range t.own.record() {
		changes[key] = nil
	}
	return true, t.set(ctx, changes)
}

// set changes keys of the Node in one request, unless somebody else has changed them since
// they were read.
func (t *target) set(ctx context.Context, changes map[string]any) error {
	const tries = 10 // the kubelet changes the Node too
	for range tries {
		now, err := t.server.patch(ctx, *t.own, changes)
		if err == nil {
			t.own = &now
			return nil
		}
		if !errors.Is(err, errConflict) {
			return err
		}
		if now, err = t.server.node(ctx, true); err != nil {
			return err
		}
		if !maps.Equal(now.keys, t.own.keys) {
			break
		}
		t.own = &now
	}
	t.own = nil // Observe reads it again
	return errConflict
}
