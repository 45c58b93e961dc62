// Package datahistory draws what may happen to a database on three nodes, and evaluates it by numbered rows. A model of
// a cluster and a real one get the same histories.
//
// An acknowledged row may only be lost by a command that says it goes back, or with its node since the last backup.
// Routine work must not restart the database, and keel status must agree with its client.
package datahistory

import (
	"maps"
	"slices"

	"pgregory.net/rapid"
)

// A World has one database with one volume, which is backed up. Its methods do what the guides say, return once that
// is done, and end the test if it fails.
type World interface {
	// Running returns the nodes on which the database runs, as they themselves see it.
	Running() []string
	// Append waits for the database on a node, adds a row, and returns all.
	Append(node string, row int) []int
	// Process identifies the run of the database on a node.
	Process(node string) string
	// AwaitStatus waits until keel status reports a problem whose title matches an expression, or with "" none.
	AwaitStatus(problem string)

	// Drill restores a backup on a spare host, which then backs up its copy to the same repository.
	Drill(id string)
	// Copy restores the latest backup under another name, and removes that again.
	Copy()
	ChangeCredentials()
	// UpdateAndUndo changes the credentials in between, and checks that the new ones stay.
	UpdateAndUndo()
	// AddVolume starts another jail on a new volume with backups, and removes both again.
	AddVolume()

	Scale(replicas int)
	Snapshot() (name string)
	RestoreSnapshot(name string)
	BackUp() (id string)
	Verify()
	Backups() (ids []string)
	RestoreBackup(id string)
	Move(to string)
	Drain(node string) (to string)
	DeclareLost(node string)
	Recover() (node string)
	BackUpStore()
	// RestoreStore includes the declaration of a node that is away, if any.
	RestoreStore(away string)

	// Cut takes a node from the control plane. Its jails run on, unless its volumes are destroyed too.
	Cut(node string, destroy bool)
	Return(node string)
	FillDisk(node string) (undo func())
	// Damage keeps the database from starting.
	Damage(node string)
}

// Nodes returns the names that a World uses.
func Nodes() []string { return []string{"node-1", "node-2", "node-3"} }

// A history is what an observer knows.
type history struct {
	*rapid.T
	World

	home      string // the node with the data
	away      string // at most one node
	destroyed bool   // the data on home is gone
	replicas  int

	lastRow  int
	rows     []int // that must be there
	backedUp []int // that the latest backup has, whoever has made it

	snapshots  map[string][]int
	backups    map[string][]int
	lastBackup string
}

type step struct {
	name       string
	isPossible func(*history) bool
	do         func(*history)
}

func alphabet() []step {
	always := func(*history) bool { return true }
	allHere := func(h *history) bool { return h.away == "" }
	oneAway := func(h *history) bool { return h.away != "" }
	hasSnapshot := func(h *history) bool { return h.hasData() && len(h.snapshots) > 0 }

	isHealthy := func(h *history) bool { return allHere(h) && h.shouldRun() }

	// rapid prefers the first ones.
	return []step{
		{"declare lost and recover", oneAway, (*history).declareLost},
		{"move", (*history).hasData, (*history).move},
		{"restore the control plane", always, func(h *history) { h.RestoreStore(h.away) }},
		{"lose a node", allHere, (*history).lose},
		{"return the node", oneAway, (*history).returnNode},
		{"drill", always, harmless(func(h *history) { h.Drill(h.lastBackup) })},
		{"change the credentials", (*history).hasData, harmless((*history).ChangeCredentials)},
		{"make a staging copy", (*history).hasData, harmless((*history).Copy)},
		{"update and undo", isHealthy, (*history).UpdateAndUndo},
		{"add a volume", allHere, harmless((*history).AddVolume)},
		{"back up", (*history).hasData, harmless((*history).backUp)},
		{"back up the control plane", always, (*history).BackUpStore},
		{"scale", (*history).hasData, (*history).scale},
		{"snapshot", (*history).hasData, func(h *history) { h.snapshots[h.Snapshot()] = slices.Clone(h.rows) }},
		{"restore a snapshot", hasSnapshot, func(h *history) { h.goBack(h.snapshots, h.RestoreSnapshot) }},
		{"restore a backup", (*history).hasData, func(h *history) { h.goBack(h.backups, h.RestoreBackup) }},
		{"drain", (*history).hasData, func(h *history) { h.arrive(h.Drain(h.home)) }},
		{"verify", (*history).shouldRun, harmless((*history).Verify)},
		{"fill the disk", (*history).hasData, (*history).fillDisk},
		{"damage the data", (*history).shouldRun, (*history).damage},
	}
}

// harmless requires a step to leave the database running.
func harmless(do func(*history)) func(*history) {
	return func(h *history) {
		before := h.Process(h.home)
		do(h)

		if h.shouldRun() && h.Process(h.home) != before {
			h.Fatal("the database was restarted")
		}
	}
}

// Run checks one history of 10 to 30 steps, in a World that has no database yet.
func Run(t *rapid.T, w World) {
	h := &history{T: t, World: w, snapshots: map[string][]int{}, backups: map[string][]int{}}

	h.BackUpStore()
	h.scale()

	h.home = h.Running()[0]
	h.check()
	h.backUp()

	if rapid.Bool().Draw(t, "the store has the volume") {
		h.BackUpStore()
	}

	for range rapid.IntRange(10, 30).Draw(t, "steps") {
		possible := slices.DeleteFunc(alphabet(), func(s step) bool { return !s.isPossible(h) })
		next := possible[rapid.IntRange(0, len(possible)-1).Draw(t, "step")]

		t.Logf("step: %s; the data is on %s, and %q is away", next.name, h.home, h.away)
		next.do(h)
		h.check()
		h.checkStatus()
	}

	h.finish()
}

func (h *history) hasData() bool { return h.home != h.away }

func (h *history) shouldRun() bool { return h.hasData() && h.replicas > 0 }

// check writes one more row.
func (h *history) check() {
	if h.shouldRun() {
		h.lastRow++
		h.rows = append(h.rows, h.lastRow)

		if found := h.Append(h.home, h.lastRow); !slices.Equal(common(h.rows, found), h.rows) {
			h.Fatalf("%s has the rows %v, want %v", h.home, found, h.rows)
		}
	}

	for _, node := range h.Running() {
		if node != h.home && node != h.away {
			h.Fatalf("the database runs on %s, and its data is on %s", node, h.home)
		}
	}
}

func (h *history) checkStatus() {
	switch {
	case h.away == "":
		h.AwaitStatus("")
	case !h.hasData() && h.replicas > 0:
		h.AwaitStatus("Service (unavailable|may be down)")
	default:
		h.AwaitStatus("Node (down|lost)|Volume lost")
	}
}

func common(a, b []int) []int {
	return slices.DeleteFunc(slices.Clone(a), func(row int) bool { return !slices.Contains(b, row) })
}

func (h *history) scale() {
	h.replicas = 1 - h.replicas
	h.Scale(h.replicas)
}

func (h *history) backUp() {
	h.backedUp = slices.Clone(h.rows)
	h.lastBackup = h.BackUp()
	h.backups[h.lastBackup] = h.backedUp
}

func (h *history) goBack(states map[string][]int, restore func(string)) {
	// Names may be random, and a seed must choose the same state each time.
	byRows := func(a, b string) int { return slices.Compare(states[a], states[b]) }
	name := rapid.SampledFrom(slices.SortedFunc(maps.Keys(states), byRows)).Draw(h.T, "state")

	restore(name)

	h.rows = slices.Clone(states[name])
	h.backedUp = common(h.backedUp, h.rows)
}

func (h *history) move() {
	others := slices.DeleteFunc(Nodes(), func(node string) bool { return node == h.home || node == h.away })
	to := rapid.SampledFrom(others).Draw(h.T, "to")

	h.Move(to)
	h.arrive(to)
}

func (h *history) arrive(node string) {
	h.home = node
	h.destroyed = false

	clear(h.snapshots)
}

func (h *history) lose() {
	h.away = rapid.SampledFrom(append([]string{h.home}, Nodes()...)).Draw(h.T, "node")

	destroy := rapid.Bool().Draw(h.T, "destroy")
	h.destroyed = destroy && h.away == h.home

	h.Cut(h.away, destroy)
}

func (h *history) declareLost() {
	h.DeclareLost(h.away)

	if !h.hasData() {
		h.recoverData()
	}
}

func (h *history) recoverData() {
	h.arrive(h.Recover())
	h.rows = slices.Clone(h.backedUp)
}

func (h *history) returnNode() {
	h.Return(h.away)
	h.away = ""

	if h.destroyed {
		h.recoverData()
	}
}

func (h *history) fillDisk() {
	defer h.FillDisk(h.home)()

	h.AwaitStatus("Disk full")
	h.backUp()
	h.move()
}

func (h *history) damage() {
	h.Damage(h.home)
	h.goBack(h.backups, h.RestoreBackup)
	h.backUp()
}

// finish ends all faults, and restores every backup.
func (h *history) finish() {
	if h.away != "" {
		h.returnNode()
	}

	if h.replicas == 0 {
		h.scale()
	}

	h.check()

	listed := h.Backups()

	for id := range h.backups {
		if !slices.Contains(listed, id) {
			h.Fatalf("the manual backup %s is gone: %v", id, listed)
		}
	}

	for _, id := range listed {
		h.RestoreBackup(id)

		// A scheduled one may have the damage.
		if rows, isManual := h.backups[id]; isManual {
			h.rows = slices.Clone(rows)
			h.check()
		}
	}
}
