//go:build freebsd_vm

package freebsd

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// A poolHistory is what an observer knows of the jail keeper.
type poolHistory struct {
	host

	random *rand.Rand
	rows   string
	states []earlierState
}

// An earlierState has the command that returns to it.
type earlierState struct {
	rows    string
	restore string
}

// TestSoakPool mixes Keel's commands with the faults of one host, while the operator replicates after each step. It
// runs one history, or five with KEEL_SOAK. KEEL_SEED=N resumes at seed N.
func TestSoakPool(t *testing.T) {
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("KEEL_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}

	last := first
	if os.Getenv("KEEL_SOAK") != "" {
		last = 5
	}

	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h := poolHistory{host: hosts(t, 1)[0], random: rand.New(rand.NewPCG(seed, 0)), rows: "row"}
			h.play()
		})
	}
}

func (h *poolHistory) play() {
	const length = 10
	const guid = "zfs get -H -o value guid " + volumeDataset

	h.enableBackups()
	h.run("keel apply -f secret.yaml")
	h.afterwards("keel delete secret backups; rm -f /zroot/keel/base/system/patch")
	h.startKeeper(", backup: {secret: backups, every: 1h}")
	h.remember("restore files --yes --from-backup " + h.backUp())

	dataset := h.run(guid)

	steps := []struct {
		name string
		do   func()
	}{
		{"snapshot", func() { h.remember("restore files --yes " + h.snapshot()) }},
		{"back up", func() { h.remember("restore files --yes --from-backup " + h.backUp()) }},
		{"export", h.export},
		{"go back", h.goBack},
		{"damage the data", h.damage},
		{"patch the image", func() { h.run("uuidgen >/zroot/keel/base/system/patch; " + applyKeeper + " --recreate") }},
		{"delete and apply", func() { h.run("keel delete jail keeper --wait; " + applyKeeper) }},
		{"kill the agent", func() { h.run("pkill -KILL -P $(cat /var/run/keel_jail_agent.pid)") }},
		{"cut the power", func() { h.restart("reboot -nq") }},
	}

	for row := range length {
		step := steps[h.random.IntN(len(steps))]

		h.Log(step.name)
		step.do()

		h.rows += fmt.Sprint("\n", row)

		h.eventually("keel get jails keeper | grep 'Running *true'")
		h.prints(fmt.Sprintf("jexec keel-keeper sh -c 'cd /data; echo %d >>rows; fsync rows; cat rows'", row), `\A`+h.rows+`\z`)
		h.prints(replicate+"; "+guid, `\A`+dataset+`\z`)
	}
}

func (h *poolHistory) remember(args string) {
	h.states = append(h.states, earlierState{rows: h.rows, restore: "keel volume " + args})
}

func (h *poolHistory) export() {
	file := fmt.Sprint("export-", len(h.states))

	h.run("keel volume export files >" + file)
	h.remember("import files --replace " + file)
}

func (h *poolHistory) goBack() {
	state := h.states[h.random.IntN(len(h.states))]

	h.run(state.restore)
	h.rows = state.rows
}

func (h *poolHistory) damage() {
	h.run("jexec keel-keeper sh -c 'echo damaged >/data/rows'")
	h.goBack()
}
