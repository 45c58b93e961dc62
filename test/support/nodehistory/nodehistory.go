// Package nodehistory generates what happens to a Kubernetes cluster over time: commits, Keel's commands, and
// nodes that come and go. The same histories run against rollout.Decide and on real nodes.
package nodehistory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"pgregory.net/rapid"
)

// A Config is a NodeConfig as it is in Git.
type Config struct {
	Name string
	// File is what it manages. It stays when the NodeConfig is renamed.
	File string
	// Content is unique, and begins with "good" or "bad". A bad one breaks the workloads of a node.
	Content string
	Reboots bool
	Paused  bool
}

// A Cluster is the system under test. Its methods fail the test if they find harm. node is any number
// from 0, which selects one of the live nodes.
type Cluster interface {
	Apply(c Config)
	Delete(name string)
	Undo(name string)
	Retry(name string)

	AddNode()
	LoseNode(node int)
	ToggleCordon(node int)
	Reboot(node int)
	// Wait lets some time pass.
	Wait()

	// Settle ends all faults, and requires that every live node gets the configs. It may retry only a
	// revision that was undone, or whose canary update was hit by a fault: Keel cannot tell that from a bad one.
	Settle(configs []Config)
}

// A Step is one event of a history.
type Step struct {
	Verb string
	// Target selects the NodeConfig or the node.
	Target int
}

// files is the number of NodeConfigs that a history can have at a time.
const files = 3

// Steps generates histories.
func Steps() *rapid.Generator[[]Step] {
	verbs := rapid.SampledFrom([]string{
		"wait", "apply", "add node", "apply bad", "lose node", "revert", "reboot", "apply with reboot",
		"cordon", "undo", "rename", "delete", "retry", "pause", "wait", "add node",
	})

	step := rapid.Custom(func(t *rapid.T) Step {
		return Step{Verb: verbs.Draw(t, "verb"), Target: rapid.IntRange(0, 5).Draw(t, "target")}
	})

	return rapid.SliceOfN(step, 10, 30)
}

// Play runs a history. At its end, each NodeConfig is reverted to its last good content.
func Play(cluster Cluster, steps []Step) {
	repository := make([]document, files)
	for i := range repository {
		repository[i] = document{cluster: cluster, file: fmt.Sprint("file", i)}
	}

	for i, step := range steps {
		switch step.Verb {
		case "add node":
			cluster.AddNode()
		case "lose node":
			cluster.LoseNode(step.Target)
		case "cordon":
			cluster.ToggleCordon(step.Target)
		case "reboot":
			cluster.Reboot(step.Target)
		case "wait":
			cluster.Wait()
		default:
			repository[step.Target%files].change(step.Verb, i)
		}

		cluster.Wait()
	}

	var configs []Config

	for _, d := range repository {
		d.commits = slices.DeleteFunc(d.commits, Config.IsBad)
		d.paused = false
		configs = append(configs, d.sync()...)
	}

	cluster.Settle(configs)
}

// IsBad reports whether the content breaks a node.
func (c Config) IsBad() bool { return strings.HasPrefix(c.Content, "bad") }

// A document is the history of one file in Git.
type document struct {
	cluster Cluster
	file    string
	name    string // in the cluster, or ""
	commits []Config
	paused  bool
}

// change ignores what does not apply to a NodeConfig that does not exist. id is unique.
func (d *document) change(verb string, id int) {
	newName := fmt.Sprint(d.file, "-", id)

	switch {
	case verb == "apply", verb == "apply with reboot":
		d.commits = append(d.commits, Config{Content: fmt.Sprint("good", id), Reboots: verb != "apply"})
	case verb == "apply bad":
		d.commits = append(d.commits, Config{Content: fmt.Sprint("bad", id)})
	case d.name == "":
		return
	case verb == "revert":
		d.commits = d.commits[:len(d.commits)-1]
	case verb == "delete":
		d.commits = nil
	case verb == "pause":
		d.paused = !d.paused
	case verb == "rename":
		defer d.cluster.Delete(d.name)
		d.name = newName
	case verb == "undo":
		d.cluster.Undo(d.name)
		return
	case verb == "retry":
		d.cluster.Retry(d.name)
		return
	}

	d.name = cmp.Or(d.name, newName)
	d.sync()
}

// sync makes the cluster follow Git, and returns the NodeConfig if there is one.
func (d *document) sync() []Config {
	if len(d.commits) == 0 {
		if d.name != "" {
			d.cluster.Delete(d.name)
		}

		d.name = ""

		return nil
	}

	c := d.commits[len(d.commits)-1]
	c.Name = d.name
	c.File = d.file
	c.Paused = d.paused
	d.cluster.Apply(c)

	return []Config{c}
}
