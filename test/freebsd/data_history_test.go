//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"testing"
)

// A dataStory is what an observer knows of the jail keeper.
type dataStory struct {
	*story

	guid   string // of its volume's dataset
	rows   string
	states []earlierState
}

// An earlierState has the command that returns to it.
type earlierState struct {
	rows    string
	restore string
}

const volumeGUID = "zfs get -H -o value guid " + volumeDataset

// The operator replicates after each step.
func TestHistories_ofData(t *testing.T) {
	tellStories(t, func(base *story) {
		s := &dataStory{story: base, rows: "row"}

		s.enableBackups()
		s.run("keel apply -f secret.yaml")
		s.afterwards("keel delete secret backups; rm -f export-* /zroot/keel/base/system/patch")

		s.startKeeper(", backup: {secret: backups, every: 1h}")
		s.guid = s.run(volumeGUID)
		s.rememberBackup()

		s.unfold(map[string]func(){
			"snapshot":         func() { s.remember("restore files --yes " + s.snapshot()) },
			"back up":          s.rememberBackup,
			"export":           s.export,
			"go back":          s.goBack,
			"damage the data":  s.damage,
			"bad update":       func() { s.failUpdate("echo damaged >/data/rows") },
			"patch the image":  func() { s.run("uuidgen >/zroot/keel/base/system/patch; " + applyKeeper + " --recreate") },
			"delete and apply": func() { s.run("keel delete jail keeper --wait; " + applyKeeper) },
			"kill the agent":   func() { s.run("pkill -KILL -P $(cat /var/run/keel_jail_agent.pid)") },
			"cut the power":    func() { s.restart("reboot -nq") },
		}, s.check)
	})
}

// check adds a row, and lists all.
func (s *dataStory) check() {
	row := s.next()
	s.rows += fmt.Sprint("\n", row)

	s.eventually("keel get jails keeper | grep 'Running *true'")
	s.prints(fmt.Sprintf("jexec keel-keeper sh -c 'cd /data; echo %d >>rows; fsync rows; cat rows'", row), `\A`+s.rows+`\z`)
	s.prints(replicate+"; "+volumeGUID, `\A`+s.guid+`\z`)
}

func (s *dataStory) rememberBackup() { s.remember("restore files --yes " + s.backUp()) }

func (s *dataStory) remember(args string) {
	s.states = append(s.states, earlierState{rows: s.rows, restore: "keel volume " + args})
}

func (s *dataStory) export() {
	file := fmt.Sprint("export-", len(s.states))

	s.run("keel volume export files " + file)
	s.remember("import files --replace " + file)
}

func (s *dataStory) goBack() {
	state := s.states[s.random.IntN(len(s.states))]

	s.run(state.restore)
	s.rows = state.rows
}

func (s *dataStory) damage() {
	s.run("jexec keel-keeper sh -c 'echo damaged >/data/rows'")
	s.goBack()
}
