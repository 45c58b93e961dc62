package kataagent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// nodeAPI is the subset of the Kubernetes API that a target uses.
type nodeAPI interface {
	// node returns the agent's Node. fresh bypasses the cache.
	node(ctx context.Context, fresh bool) (node, error)
	// source returns the content that ref points to, or nil if the object or key does not exist. fresh bypasses the
	// cache.
	source(ctx context.Context, ref kata.Ref, fresh bool) ([]byte, error)
	// patch sets labels and annotations in one request, and returns the updated Node. A nil value removes a key. The
	// error is errConflict if the Node has changed since n was read.
	patch(ctx context.Context, n node, changes map[string]any) (node, error)
}

var errConflict = errors.New("the Node was modified concurrently; will retry")

// target is the drift.Target for one run of the agent. It reconciles the drop-in, the restart of the service, and the
// annotations that record both.
type target struct {
	tree     *host.Tree // rooted at the host's /etc/k0s
	server   nodeAPI
	run      command.Runner
	uid      int // owner of the file
	gid      int
	bootID   string // empty if unknown
	metrics  *metrics
	verifier systemd.Verifier
	note     func(message string)

	containerd containerd
	// stage is stager.stage, or nil in a dry run and with --once. Without stage, the target writes no content that is
	// subject to a rollout.
	stage func(context.Context, node, desiredState) (*staged, error)

	mu      sync.Mutex // guards against concurrent calls of Observe
	fresh   bool       // bypass the cache
	node    *node      // nil until read
	desired desiredState
	// offered is the state that the source currently specifies. desired is the state that this run enforces. They
	// differ while a rollout keeps the node on an earlier revision.
	offered desiredState
	rollout *staged // nil without a rollout
	file    fileState
}

// ID returns the path of the drop-in.
func (t *target) ID() string { return path }

// Forget drops the cached Node and file state. For the rest of this reconcile, t reads directly
// from the API server, because the watch may not have delivered t's own patches yet.
func (t *target) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.fresh = true
	t.node = nil
	t.tree.Forget()
}

// desiredState describes the drop-in that the node should have, according to the Node's reference annotation and the
// ConfigMap or Secret that it names.
type desiredState struct {
	ref     kata.Ref
	release bool   // teardown: the Node has no reference, so remove the file, annotations and label
	content []byte // nil if the file must not exist
	// restarted is set if a rollout has already restarted the service for this content, so the target must not restart
	// it again.
	restarted bool
}

// hash returns the value of kata.AppliedAnnotation for this state.
func (s desiredState) hash() string {
	if s.content == nil {
		return kata.Absent
	}
	return kata.Hash(s.content)
}

// Fields of the target's state.
const (
	contentField = "content"
	recordField  = "record"
	bootField    = "boot"
)

// Observe compares the drop-in with the source, and checks for a pending restart. If the Node or the source is invalid
// or unreadable, Observe returns an error, so that the run changes nothing.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.node == nil {
		if err := t.read(ctx); err != nil {
			return nil, nil, err
		}
	}

	t.file, err = readFile(t.tree)
	if err != nil {
		return nil, nil, err
	}

	if t.outdated() {
		declared, observed = t.observeOutdated()
		return declared, observed, nil
	}

	if err := t.checkVersion(); err != nil {
		return nil, nil, leavingUnchanged(err)
	}

	field := func(name string, want, got any) {
		declared = append(declared, drift.Field{Path: drift.Path{name}, Value: want})
		observed = append(observed, drift.Field{Path: drift.Path{name}, Value: got})
	}

	switch {
	case t.desired.release && len(t.node.ownedKeys()) == 0:
		// The Node never opted in, or teardown is complete.
		field(contentField, drift.Skip{Reason: "the Node has no label " + kata.Label}, t.file.hash())
	case t.foreign():
		field(contentField, drift.Skip{Reason: foreignReason}, t.file.hash())
	case t.desired.content == nil:
		field(contentField, nil, t.file.hash())
	default:
		field(contentField, t.desired.hash(), t.file.hash())
		field("mode", fmt.Sprintf("%04o", katasource.Perm(t.desired.ref)), t.file.mode(t.desired.ref))
		field("owner", fmt.Sprintf("%d:%d", t.uid, t.gid), t.file.owner())
	}

	var unit any
	if due := t.unitToRestart(); due != "" {
		unit = due
	}

	field(restart.Field, nil, unit)

	// Check the service only if the file is correct and no restart is due. Otherwise the error for a failed service
	// would block the very change that may repair it.
	if unit == nil && drift.Compare(declared, observed).InSync() {
		if err := t.checkUnit(ctx); err != nil {
			return nil, nil, err
		}
	}

	switch {
	case t.desired.release:
		field(recordField, []string{}, t.node.ownedKeys())
	case t.desired.content != nil:
		rec, _ := t.node.restarted()
		recorded := rec.Hash == t.desired.hash() && rec.State == kata.Done

		if t.desired.restarted && !recorded {
			// The rollout restarted the service without updating the annotations. Report drift, so that Plan records
			// the restart.
			rec.Unit = ""
		}

		field(recordField, t.desired.ref.RestartService, rec.Unit)

		if t.bootID != "" {
			field(bootField, t.bootID, t.node.keys[kata.BootAnnotation])
		}
	}

	return declared, observed, nil
}

// outdated reports whether the agent must leave the containerd drop-in alone: a rollout withholds
// the latest content from this node, and there is no earlier content to enforce.
func (t *target) outdated() bool { return t.rollout != nil && t.rollout.enforced == nil }

// observeOutdated replaces Observe while a rollout forbids writing the containerd drop-in. It does
// not compare the file. It reports drift only if the Node's kata.AppliedAnnotation still names
// content that has been rolled back.
func (t *target) observeOutdated() (declared, observed drift.State) {
	skip := drift.Skip{Reason: "the rollout holds the content back"}
	declared = drift.State{{Path: drift.Path{contentField}, Value: skip}}

	applied := t.node.keys[kata.AppliedAnnotation]
	if t.rolledBack() && applied == t.offered.hash() {
		declared = append(declared, drift.Field{Path: drift.Path{recordField}, Value: t.file.hashOrAbsent()})
		observed = drift.State{{Path: drift.Path{recordField}, Value: applied}}
	}

	return declared, observed
}

// rolledBack reports whether the latest content of the ConfigMap or Secret has failed in a rollout.
func (t *target) rolledBack() bool {
	if t.rollout == nil {
		return false
	}

	outdated, ok := errors.AsType[*update.OutdatedError](t.rollout.Outdated)

	return ok && outdated.Phase != v1alpha1.PhaseWaiting
}

// checkVersion returns an error if the run would write content that the node's containerd cannot use. Content that is
// already in the file is not checked.
func (t *target) checkVersion() error {
	if t.desired.content == nil || t.file.sum == t.desired.hash() {
		return nil
	}

	return katasource.CheckVersion(t.desired.content, t.containerd.major(t.tree))
}

// read reads the Node and the ConfigMap or Secret that it names. It stores the latest content in t.offered, and the
// content to write in t.desired. The two differ while a rollout keeps the node on an earlier revision.
func (t *target) read(ctx context.Context) error {
	n, offered, err := readDesired(ctx, t.server, t.fresh)
	if err != nil {
		return err
	}

	t.rollout = nil

	if t.stage != nil {
		t.rollout, err = t.stage(ctx, n, offered)
	} else if n.keys[kata.RolloutAnnotation] != "" && offered.content != nil {
		t.rollout = &staged{}
	}

	if err != nil {
		return err
	}

	t.node = &n
	t.offered = offered
	t.desired = offered

	if t.rollout != nil && t.rollout.enforced != nil {
		t.desired = *t.rollout.enforced
	}

	return nil
}

// readDesired reads the Node and the source that it references, and validates both. If the fresh argument is true, it
// bypasses the cache.
func readDesired(ctx context.Context, server nodeAPI, fresh bool) (n node, want desiredState, err error) {
	n, err = server.node(ctx, fresh)
	if err != nil {
		return n, want, err
	}

	if err := n.checkFormats(); err != nil {
		return n, want, leavingUnchanged(err)
	}

	text, ok := n.keys[kata.RefAnnotation]
	if !ok {
		return n, desiredState{release: true}, nil
	}

	want.ref, err = kata.ParseRef(text)
	if err != nil {
		return n, want, leavingUnchanged(err)
	}

	want.content, err = server.source(ctx, want.ref, fresh)
	if err != nil {
		return n, want, err
	}

	if err := katasource.Validate(want.ref, want.content); err != nil {
		return n, want, leavingUnchanged(err)
	}

	return n, want, nil
}

func leavingUnchanged(cause error) error {
	return fmt.Errorf("%w; leaving %s unchanged", cause, path)
}

// unitToRestart returns the unit that needs a restart, or "" if no restart is needed or the unit is unknown. A restart
// is needed if the desired content is not recorded as applied, if the drop-in is being removed, or if an earlier
// restart is still pending.
func (t *target) unitToRestart() string {
	applied := t.node.keys[kata.AppliedAnnotation]
	rec, malformed := t.node.restarted()

	pending := malformed || rec.State == kata.Pending
	switch {
	case t.desired.restarted:
		return ""
	case applied == "" && t.desired.content == nil && !t.unrecorded():
		return ""
	case applied == t.desired.hash() && !pending:
		return ""
	}

	return t.unit()
}

// unit returns the service that uses the drop-in, or "" if the service is unknown. While the drop-in is being removed,
// the Node's reference annotation is gone, so the name comes from the restart record.
func (t *target) unit() string {
	if t.desired.release {
		return t.node.unit()
	}
	return t.desired.ref.RestartService
}

// unrecorded reports whether the containerd drop-in exists and must be removed, although the Node
// has no kata.AppliedAnnotation for it. For example, an agent may have been killed between writing
// the file and setting the annotation.
func (t *target) unrecorded() bool {
	return t.desired.content == nil && t.file.exists && t.node.keys[kata.AppliedAnnotation] == "" && !t.foreign()
}

const foreignReason = "no agent has recorded that it wrote the file"

// foreign reports whether the existing file belongs to an operator, so that the agent must not remove it. That is the
// case if the Node has neither a reference nor any record that an agent wrote the file.
func (t *target) foreign() bool {
	return t.desired.release && t.file.exists && t.node.keys[kata.AppliedAnnotation] == "" && t.node.unit() == ""
}

// Plan returns the steps that write or remove the drop-in, restart the service, and update the Node's annotations.
func (t *target) Plan(_ context.Context, r drift.Report) ([]drift.Step, error) {
	var steps []drift.Step
	add := func(text string, do func(context.Context) (bool, error), writes ...string) {
		s := drift.Step{Field: "delivery", Text: text, Do: do}
		for _, field := range writes {
			s.Writes = append(s.Writes, drift.Path{field})
		}

		steps = append(steps, s)
	}

	drifts := func(field string) bool {
		f, ok := r.At(drift.Path{field})
		return ok && f.Verdict == drift.Drift
	}

	if t.outdated() {
		if drifts(recordField) {
			add("record that the content is rolled back", t.record(t.file.hashOrAbsent(), kata.Done), recordField)
		}

		return steps, nil
	}

	unit := t.unitToRestart()

	if t.unrecorded() {
		// Record a pending restart before removing the file. Otherwise, after a crash right after the removal, the next
		// run would find neither a file nor a record, and would skip the restart.
		add("record the existing file", t.record(t.file.sum, kata.Pending), recordField)
	}

	switch {
	case t.desired.content == nil && drifts(contentField):
		add("remove "+path, t.remove, contentField)
	case drifts(contentField), drifts("mode"), drifts("owner"):
		if t.node.keys[kata.AppliedAnnotation] == "" && t.node.unit() == "" {
			// Record the first write beforehand. Otherwise, if the agent were killed after the write and the reference
			// were removed, teardown would mistake the file for an operator's and keep it.
			add("record the pending write", t.recordIntent, recordField)
		}

		add("write "+path, t.write, contentField, "mode", "owner")
	}

	switch {
	case unit != "":
		add("restart "+unit, t.restart(unit), restart.Field, recordField)
	case t.desired.release && drifts(recordField):
		add("remove the Node's kata label and annotations", t.release, recordField)
	case drifts(recordField):
		text := "record that " + t.desired.ref.RestartService + " uses the file"
		add(text, t.record(t.desired.hash(), kata.Done), recordField)
	}

	if drifts(bootField) {
		recordBoot := func(ctx context.Context) (bool, error) {
			return true, t.patchNode(ctx, map[string]any{kata.BootAnnotation: t.bootID})
		}

		add("record the boot ID", recordBoot, bootField)
	}

	return steps, nil
}

func (t *target) write(ctx context.Context) (changed bool, err error) {
	changed, err = writeFile(ctx, t.tree, t.desired, t.uid, t.gid)
	if changed {
		t.metrics.recordWrite(t.node.keys[kata.AppliedAnnotation] == t.desired.hash())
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

// record returns a function that annotates the Node to say that the containerd drop-in with the
// given hash is written. The function restarts nothing. It only stores state, which is kata.Pending
// if the service still needs a restart, and kata.Done otherwise.
func (t *target) record(hash, state string) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		return true, t.recordApplied(ctx, kata.Restarted{Hash: hash, Unit: t.unit(), State: state})
	}
}

// recordApplied sets kata.AppliedAnnotation and kata.RestartedAnnotation from rec, in one patch.
func (t *target) recordApplied(ctx context.Context, rec kata.Restarted) error {
	changes := map[string]any{
		kata.AppliedAnnotation:   rec.Hash,
		kata.RestartedAnnotation: rec.String(),
	}

	// If k0s ignores the file, say so in the same patch. With a separate patch, the KataConfig would be Ready in
	// between, which is long enough for kubectl wait to report success.
	if failure, ignored := t.importFailure(); ignored {
		changes[kata.FailureAnnotation] = failure.String()
	}

	return t.patchNode(ctx, changes)
}

// recordIntent records on the Node that the agent is about to write the drop-in for the first time. It does not mark
// the content as applied.
func (t *target) recordIntent(ctx context.Context) (bool, error) {
	rec := kata.Restarted{Hash: t.desired.hash(), Unit: t.unit(), State: kata.Pending}
	return true, t.patchNode(ctx, map[string]any{kata.RestartedAnnotation: rec.String()})
}

// restart returns an action that records a pending restart on the Node, restarts the unit, and verifies that the unit
// stays active. If the node uses containerd, the action also waits until containerd answers.
func (t *target) restart(unit string) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		p := t.restarter(unit)
		p.Verifier.Interrupt = t.interruptOnEdit(ctx)

		if t.containerd.used() {
			p.Confirm = func(ctx context.Context) error { return t.awaitContainerd(ctx, unit, p.Verifier) }
		}

		err := p.Verify(ctx)

		return err == nil, t.withContainerdError(ctx, err)
	}
}

// interruptOnEdit returns a function to poll while waiting for a restarted service. The function
// returns an error, which ends the wait, once the ConfigMap or Secret with the containerd drop-in
// has been edited. A fix can then be applied at once.
func (t *target) interruptOnEdit(ctx context.Context) func() error {
	// The verifier's own Interrupt notices edits only through a watch, so poll as well. The cache
	// limits that to one request in each poll interval.
	if t.verifier.Interrupt == nil {
		return nil
	}

	polling := !t.desired.release
	return func() error {
		if polling {
			content, err := t.server.source(ctx, t.offered.ref, false)
			polling = err == nil
			if polling && !bytes.Equal(content, t.offered.content) {
				return &drift.Wait{Reason: "the configuration has changed"}
			}
		}

		return t.verifier.Interrupt()
	}
}

func (t *target) restarter(unit string) restart.Pending {
	verifier := t.verifier
	verifier.Sensitive = func(string) bool { return t.desired.release || t.desired.ref.Kind == kata.Secret }

	return restart.Pending{
		Journal:         &journal{t, unit},
		Run:             t.run,
		Note:            t.note,
		Plain:           true,
		Final:           t.desired.release,
		Verifier:        verifier,
		RemoveHint:      "correct restartService in the KataConfig, or in the Node's annotation " + kata.RefAnnotation,
		UnreachableHint: "run the agent in a privileged pod with hostPID, on a host with systemd",
	}
}

// checkUnit returns an error if the service is failed or crash-looping although the drop-in is delivered. It does not
// restart the service.
func (t *target) checkUnit(ctx context.Context) error {
	if t.desired.content == nil {
		return nil
	}

	if err := t.restarter(t.unit()).CheckUnit(ctx, t.unit()); err != nil {
		return t.withContainerdError(ctx, fmt.Errorf("check %s: %w", t.unit(), err))
	}

	return nil
}

// release is the last step after the drop-in was removed. It removes the agent's annotations and the label from the
// Node. Without the label, the DaemonSet deletes this pod.
func (t *target) release(ctx context.Context) (bool, error) {
	if t.foreign() {
		t.note(path + " was kept: " + foreignReason)
	} else if applied := t.node.keys[kata.AppliedAnnotation]; applied != "" && applied != kata.Absent {
		t.note("the file was removed, but the service that used it is unknown: restart it manually")
	}

	changes := map[string]any{}
	for _, key := range t.node.ownedKeys() {
		changes[key] = nil
	}

	return true, t.patchNode(ctx, changes)
}

// patchNode applies changes to the Node's label and annotations. After a conflict, it reads the Node again and retries.
// It returns errConflict if the conflicts persist, or if another writer has changed the kata label or annotations,
// because the run's steps were planned from the old values.
func (t *target) patchNode(ctx context.Context, changes map[string]any) error {
	const tries = 10 // conflicts are normal, because the kubelet also updates the Node
	for range tries {
		now, err := t.server.patch(ctx, *t.node, changes)
		if err == nil {
			t.node = &now
			return nil
		}

		if !errors.Is(err, errConflict) {
			return err
		}

		now, err = t.server.node(ctx, true)
		if err != nil {
			return err
		}
		if !maps.Equal(now.keys, t.node.keys) {
			break
		}

		t.node = &now
	}

	t.node = nil // makes the next Observe read the Node again
	return errConflict
}
