// Package commits generates the history of a Git repository of NodeConfigs, and checks what hosts make of it. The
// commits add, rename, split, merge, delete and revert NodeConfigs, and some have a mistake.
//
// Each NodeConfig declares jobs. A job is a file in JobDir, and it works as long as some file there has its text.
package commits

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
)

// JobDir holds the jobs, below the root of a host.
const JobDir = "/etc/jobs"

// Poison is the text of a job that breaks the host's health checks.
const Poison = "poison"

// A System applies commits to hosts.
type System struct {
	// Roots are the root directories of the hosts.
	Roots []string
	// Rollout gives the NodeConfigs a spec.rollout. Checked adds mistakes that only the health checks notice.
	Rollout bool
	Checked bool
	// Commit applies the manifests, which are keyed by name, and returns when the hosts have nothing left to do.
	Commit func(manifests map[string]string)
}

// Seeds runs a subtest for each seed of a sample. With KEEL_SOAK it goes on for five minutes instead, from the seed
// KEEL_SEED.
func Seeds(t *testing.T, sample int, history func(t *testing.T, seed uint64)) {
	first, _ := strconv.Atoi(os.Getenv("KEEL_SEED"))
	end := time.Now().Add(5 * time.Minute)
	isSoak := os.Getenv("KEEL_SOAK") != ""

	for seed := first; !t.Failed() && (seed < first+sample || (isSoak && time.Now().Before(end))); seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) { history(t, uint64(seed)) })
	}
}

// Jobs returns the sorted texts of the jobs on a host, with one element for each file.
func Jobs(root string) (jobs []string) {
	files, _ := filepath.Glob(filepath.Join(root, JobDir, "job-*")) // the pattern is valid

	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil {
			jobs = append(jobs, string(text))
		}
	}

	slices.Sort(jobs)

	return jobs
}

type job struct {
	text string
	file string
}

type document struct {
	jobs []job
	// mistake is a resource that fails, or "". It is the resource with the given index.
	mistake string
	at      int
}

// A tree is the content of a commit, by the name of the NodeConfig.
type tree map[string]document

func (docs tree) jobs() (texts []string) {
	for _, d := range docs {
		for _, j := range d.jobs {
			texts = append(texts, j.text)
		}
	}

	slices.Sort(texts)

	return texts
}

type history struct {
	*rand.Rand
	System

	t    *testing.T
	last int // the latest number in a name
}

// Run generates that many changes from a seed. After a commit with a mistake, each job that worked and is still
// declared must still work. After any other commit, including the revert or the correction of a mistake, the hosts must
// have exactly the declared jobs.
func Run(t *testing.T, s System, seed uint64, changes int) {
	h := &history{Rand: rand.New(rand.NewPCG(seed, 0)), System: s, t: t}

	for _, root := range s.Roots {
		must.NoError(t, os.MkdirAll(root+JobDir, 0o755))
		must.NoError(t, os.WriteFile(root+"/etc/blocker", nil, 0o600))
	}

	current := tree{"base": {jobs: h.newJobs(1)}, h.newName(): {jobs: h.newJobs(2)}, h.newName(): {jobs: h.newJobs(2)}}
	h.converge("the first commit", current)

	for range changes {
		next, title, written := h.change(current)

		if len(written) > 0 && h.IntN(3) > 0 {
			h.fail(title, current, h.spoil(next, written))

			if h.IntN(3) > 0 {
				next = current
				title = "revert it"
			}
		}

		h.converge(title, next)
		current = next
	}
}

func (h *history) newName() string {
	h.last++

	return fmt.Sprintf("%c%d", 'a'+h.IntN(26), h.last) // the order of the names says nothing about their age
}

func (h *history) newJobs(count int) (jobs []job) {
	for range count {
		name := h.newName()
		jobs = append(jobs, job{text: name, file: name})
	}

	return jobs
}

// moved returns the jobs for another NodeConfig, either in the same files or in new ones.
func (h *history) moved(jobs []job) []job {
	jobs = slices.Clone(jobs)

	if h.IntN(3) > 0 {
		for i := range jobs {
			jobs[i].file = h.newName()
		}
	}

	return jobs
}

// change returns the next commit, its title, and the NodeConfigs that it adds or extends.
func (h *history) change(current tree) (next tree, title string, written []string) {
	next = maps.Clone(current)

	names := slices.DeleteFunc(slices.Sorted(maps.Keys(current)), func(name string) bool { return name == "base" })
	h.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })

	added := h.newName()
	kind := h.IntN(7)

	if len(names) < 2 || kind == 0 {
		next[added] = document{jobs: h.newJobs(2)}
		return next, "add " + added, []string{added}
	}

	old := names[0]
	other := names[1]
	jobs := current[old].jobs

	delete(next, old)

	switch {
	case kind == 1:
		return next, "delete " + old, nil
	case kind == 2:
		next[other] = document{jobs: slices.Concat(current[other].jobs, h.moved(jobs))}
		return next, "merge " + old + " into " + other, []string{other}
	case kind == 3:
		delete(next, other)
		next[added] = document{jobs: h.moved(slices.Concat(jobs, current[other].jobs))}

		return next, "merge " + old + " and " + other + " into " + added, []string{added}
	case kind == 4 && len(jobs) > 1:
		second := h.newName()
		next[added] = document{jobs: h.moved(jobs[:1])}
		next[second] = document{jobs: h.moved(jobs[1:])}

		return next, "split " + old + " into " + added + " and " + second, []string{added, second}
	case kind == 5 && len(jobs) > 1:
		next[old] = document{jobs: jobs[:1]}
		next[added] = document{jobs: jobs[1:]}

		return next, "split " + added + " off " + old, []string{added}
	default:
		next[added] = document{jobs: h.moved(jobs)}
		return next, "rename " + old + " to " + added, []string{added}
	}
}

// spoil returns a copy of the commit with a mistake in one of the written NodeConfigs.
func (h *history) spoil(commit tree, written []string) tree {
	mistakes := []string{
		"{type: file, params: {path: /etc/blocker/file, content: x}}",
		"{type: file, params: {path: /etc/other, content: x, mode: none}}",
		"{type: file, params: {path: /etc/other, content: '{{ .Vars.missing }}'}}",
		"{type: fiel, params: {path: /etc/other}}",
	}
	if h.Checked {
		poison := "{type: file, params: {path: " + JobDir + "/job-poison, content: " + Poison + "}}"
		mistakes = append(mistakes, poison, poison)
	}

	name := written[h.IntN(len(written))]

	d := commit[name]
	d.mistake = mistakes[h.IntN(len(mistakes))]
	d.at = h.IntN(len(d.jobs) + 1)

	commit = maps.Clone(commit)
	commit[name] = d

	return commit
}

func (h *history) commit(title string, docs tree) {
	manifests := map[string]string{}

	for name, d := range docs {
		var resources []string
		for _, j := range d.jobs {
			resources = append(resources, fmt.Sprintf("{type: file, params: {path: %s/job-%s, content: %s}}", JobDir, j.file, j.text))
		}

		if d.mistake != "" {
			resources = slices.Insert(resources, d.at, d.mistake)
			title += ", with " + d.mistake + " in " + name
		}

		rollout := ""
		if h.Rollout {
			rollout = "rollout: {minReadySeconds: 0}, "
		}

		const format = "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: %s}\nspec: {prune: true, %sresources: [%s]}\n"

		manifests[name] = fmt.Sprintf(format, name, rollout, strings.Join(resources, ", "))
	}

	h.t.Logf("commit: %s: %v", title, docs)
	h.Commit(manifests)
}

func (h *history) converge(title string, docs tree) {
	h.commit(title, docs)

	for i, root := range h.Roots {
		if got := Jobs(root); !slices.Equal(got, docs.jobs()) {
			h.t.Fatalf("host %d has the jobs %v, want %v", i, got, docs.jobs())
		}
	}
}

func (h *history) fail(title string, before, spoiled tree) {
	h.commit(title, spoiled)

	for i, root := range h.Roots {
		for _, text := range before.jobs() {
			if slices.Contains(spoiled.jobs(), text) && !slices.Contains(Jobs(root), text) {
				h.t.Fatalf("host %d has lost the job %s", i, text)
			}
		}

		if slices.Contains(Jobs(root), Poison) {
			h.t.Fatalf("host %d has kept the mistake", i)
		}
	}
}
