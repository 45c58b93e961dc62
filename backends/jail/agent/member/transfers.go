package member

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// keepTimeout is how long the node waits for volumes to be unlocked at the end of a move between
// nodes, so that it can start their jails right away.
const keepTimeout = time.Second

// ErrNoPermission is returned if another node asks for a volume that the control plane has not told
// this node to send to it.
var ErrNoPermission = errors.New("the control plane has not permitted this transfer")

// transfers does this node's share of moving volumes between nodes, such as sending or receiving
// their data, in the background.
type transfers struct {
	Options

	changed func() // called when a step makes progress or ends
	running sync.WaitGroup

	mu    sync.Mutex
	tasks map[string]*transferTask // by the ID of the move
}

// A transferTask is a background job that performs one step of moving volumes to another node, such
// as sending or receiving the data. The steps clusterapi.Send and clusterapi.Finish share one task,
// because they use the same connections.
type transferTask struct {
	move   volume.Move
	ctx    context.Context
	cancel context.CancelFunc
	ended  chan struct{}

	finish  wait.Signal
	fenced  chan struct{}
	streams sync.WaitGroup

	// Guarded by transfers.mu.
	assigned clusterapi.Transfer
	state    clusterapi.TransferState
	serving  bool // the target may open new streams
}

func newTransfers(options Options, changed func()) *transfers {
	return &transfers{Options: options, changed: changed, tasks: map[string]*transferTask{}}
}

// sync starts the wanted transfers, cancels all others, and returns the state of each wanted transfer.
func (t *transfers) sync(ctx context.Context, wanted map[string]clusterapi.Transfer) map[string]clusterapi.TransferState {
	for _, task := range t.assign(ctx, wanted) {
		_ = wait.Signal(task.ended).Wait(ctx, keepTimeout) // a later pass reports the result
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	states := map[string]clusterapi.TransferState{}
	for id := range wanted {
		states[id] = t.tasks[id].state
	}

	return states
}

// assign starts a background task for each step of a volume move that the control plane wants from
// this node, and cancels the tasks that are no longer wanted. It returns the new tasks that unlock
// volumes (clusterapi.Keep), so that the caller can wait for them before starting jails.
func (t *transfers) assign(ctx context.Context, wanted map[string]clusterapi.Transfer) (lifting []*transferTask) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for id, task := range t.tasks {
		if _, isWanted := wanted[id]; isWanted {
			continue
		}

		task.cancel()

		select {
		case <-task.ended:
			delete(t.tasks, id)
		default: // keep the task, because a later step of the move has to wait for it to end
		}
	}

	for id, transfer := range wanted {
		task := t.tasks[id]

		if !task.continuesWith(transfer.Step) {
			task = t.start(ctx, id, transfer, task)
			t.tasks[id] = task

			if transfer.Step == clusterapi.Keep {
				lifting = append(lifting, task)
			}
		}

		task.assigned = transfer
		task.state.Step = transfer.Step

		if transfer.Step == clusterapi.Finish {
			task.finish.Notify()
		}
	}

	return lifting
}

// continuesWith reports whether this task can perform the given step of a volume move, so that no
// new task is needed. A task can continue its current step, or go on from Send to Finish. The
// result is false for a nil or cancelled task.
func (task *transferTask) continuesWith(step clusterapi.TransferStep) bool {
	if task == nil || task.ctx.Err() != nil {
		return false
	}

	finishes := task.assigned.Step == clusterapi.Send && step == clusterapi.Finish

	return task.assigned.Step == step || finishes
}

// start runs a new task in the background. If the same move has a previous task, the new task first cancels it and
// waits for it to end.
func (t *transfers) start(
	ctx context.Context, id string, transfer clusterapi.Transfer, previous *transferTask,
) *transferTask {
	task := &transferTask{
		move: volume.Move{
			ID:               id,
			Volumes:          transfer.Volumes,
			Peer:             transfer.Peer.Name,
			Epoch:            transfer.Epoch,
			DiscardSnapshots: transfer.DiscardSnapshots,
		},
		ended:  make(chan struct{}),
		finish: wait.NewSignal(),
		fenced: make(chan struct{}),
	}

	task.ctx, task.cancel = context.WithCancel(volume.ForCluster(ctx))

	t.running.Go(func() {
		defer close(task.ended)

		if previous != nil {
			previous.cancel()
			<-previous.ended
		}

		if task.ctx.Err() == nil {
			t.perform(task, transfer)
		}
	})

	return task
}

func (t *transfers) perform(task *transferTask, transfer clusterapi.Transfer) {
	switch transfer.Step {
	case clusterapi.Send, clusterapi.Finish:
		t.send(task, transfer.Step)
	case clusterapi.Receive:
		t.conclude(task, t.receive(task, transfer))
	case clusterapi.Keep:
		t.repeat(task, t.Manager.Volumes.Moves.Keep)
	case clusterapi.Discard:
		t.repeat(task, t.Manager.Volumes.Moves.Discard)
	default:
		t.conclude(task, errors.New("the agent is too old for the step "+string(transfer.Step)))
	}
}

// update calls the given function while holding the lock that guards the tasks.
func (t *transfers) update(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()

	change()
}

// conclude records whether a step of a volume move has succeeded, for the node's next report to the control plane.
func (t *transfers) conclude(task *transferTask, err error) {
	if err != nil && task.ctx.Err() == nil {
		t.Log.Warn("a step of a move has failed", "volumes", task.move.Volumes, "err", err)
	}

	t.update(func() {
		task.state.Done = err == nil
		task.state.Error = report.OneLine(err)
	})

	t.changed()
}

// repeat retries one step of moving volumes between nodes, until the step succeeds or the task is
// cancelled. It records the result of each attempt for the control plane.
func (t *transfers) repeat(task *transferTask, step func(context.Context, volume.Move) error) {
	for {
		err := step(task.ctx, task.move)
		t.conclude(task, err)

		if err == nil || wait.Sleep(task.ctx, syncInterval) != nil {
			return
		}
	}
}

// send lets the target node of a move read this node's volumes, until the control plane asks for the last changes (the
// step Finish). It then locks (fences) the volumes, so that no jail can start on them here. It returns after all
// streams have ended.
func (t *transfers) send(task *transferTask, first clusterapi.TransferStep) {
	defer task.streams.Wait()
	defer t.update(func() { task.serving = false })

	if first == clusterapi.Send {
		// Check the owner up front. Each stream would be refused too, but then only the target would learn the reason.
		if err := t.Manager.Volumes.Owners.Check(task.ctx, jailapi.ClusterOwner, task.move.Volumes...); err != nil {
			t.conclude(task, err)
			return
		}

		if err := t.Manager.CheckDeparture(task.ctx, task.move); err != nil {
			t.conclude(task, err)
			return
		}

		t.update(func() { task.serving = true })
	}

	if err := t.awaitFinish(task); err != nil {
		t.conclude(task, err)
		return
	}

	// Accept no new streams. A stream that began now would copy the whole volume while the jails are down.
	t.update(func() { task.serving = false })

	err := t.Manager.Volumes.Moves.Fence(task.ctx, task.move)
	if err == nil {
		close(task.fenced)
	}

	t.conclude(task, err)
}

// awaitFinish waits until the control plane tells the source of a volume move to send the last changes (the step
// Finish). Meanwhile it keeps checking that the jails can still leave the node. Copying may take hours, and an operator
// may, for example, stop one of the jails in that time.
func (t *transfers) awaitFinish(task *transferTask) error {
	copying, stop := context.WithCancel(task.ctx)
	defer stop()

	go func() {
		defer stop()

		select {
		case <-task.finish:
		case <-copying.Done():
		}
	}()

	for wait.Sleep(copying, syncInterval) == nil {
		// The step Finish deletes the jails, which can make a running check fail. Ignore such an error.
		if err := t.Manager.CheckDeparture(copying, task.move); err != nil && copying.Err() == nil {
			return err
		}
	}

	return task.ctx.Err()
}

// A Stream sends one volume to the target of a move.
type Stream struct {
	manager *manager.Manager
	task    *transferTask
	volume  string
}

// OpenStream prepares to send a volume to the target of a move. It returns ErrNoPermission unless the control plane has
// told this node to send this volume to this peer. After a successful call, the caller must call [Stream.Send].
func (m *Member) OpenStream(peer pki.Peer, move, volume string) (*Stream, error) {
	m.transfers.mu.Lock()
	defer m.transfers.mu.Unlock()

	task := m.transfers.tasks[move]
	if task == nil || !task.serving {
		return nil, ErrNoPermission
	}

	if !isPeer(peer, task.assigned.Peer) || !slices.Contains(task.move.Volumes, volume) {
		return nil, ErrNoPermission
	}

	task.streams.Add(1)

	return &Stream{manager: m.Manager, task: task, volume: volume}, nil
}

// isPeer reports whether a presented certificate belongs to the wanted node. It compares the key as well as the name,
// because a certificate remains valid after its node is revoked.
func isPeer(presented pki.Peer, wanted clusterapi.Peer) bool {
	isNode := presented.Role == clusterapi.RoleNode && presented.Name == wanted.Name

	return isNode && pki.Fingerprint(presented.Key) == wanted.Key
}

// Send writes the volume to the given writer. It returns when the volume has been sent, when ctx is done, or when the
// control plane withdraws the permission. In the last case Send calls interrupt, which must unblock a pending write.
func (s *Stream) Send(ctx context.Context, to io.Writer, interrupt func()) error {
	defer s.task.streams.Done()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stop := context.AfterFunc(s.task.ctx, func() {
		cancel()
		interrupt()
	})
	defer stop()

	return s.manager.Volumes.Moves.Send(ctx, s.volume, to, s.task.fenced)
}
