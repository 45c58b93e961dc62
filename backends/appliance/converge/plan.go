package converge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/systemd"
)

// A plan collects the steps of a task. Building it changes nothing. Its methods add a step
// only if one is needed, and record errors instead of returning them; any error refuses the
// whole task before its first change.
type plan struct {
	*task
	host   observe.Host
	spec   *apispec.Spec
	report drift.Report

	// generated is set if Keel renders the task's files from scratch. They may then be
	// replaced even if diff cannot parse them, and are restored if a later step fails.
	generated bool

	changes []drift.Step
	reloads []drift.Step // run after any change, also one by an interrupted apply
	err     error
}

type params = map[string]string

// fail records the first error.
func (p *plan) fail(err error) {
	if p.err == nil {
		p.err = err
	}
}

// drifted reports whether diff found a field at or under path that is not in sync.
func (p *plan) drifted(path ...string) bool {
	return slices.ContainsFunc(p.report, func(f drift.Finding) bool {
		outOfSync := f.Verdict == drift.Drift || f.Verdict == drift.Unreadable
		return outOfSync && drift.Path(path).Covers(f.Path)
	})
}

// finish returns the steps.
func (p *plan) finish(err error) []drift.Step {
	if !p.generated {
		if refusal := p.report.Refusal(); refusal != nil {
			err = refusal
		}
	}

	err = cmp.Or(p.err, err)
	if err != nil {
		return []drift.Step{{Text: p.id, Refuse: report.OneLine(err)}}
	}

	marker := observe.PendingFile(p.id)
	interrupted, _ := p.host.Exists(marker)
	owesReloads := interrupted && len(p.reloads) > 0
	if len(p.changes) == 0 && !owesReloads {
		return nil
	}

	steps := slices.Concat(p.changes, p.reloads)
	for i, step := range steps {
		steps[i].AllowUnknown = p.generated
		steps[i].Do = func(ctx context.Context) (changed bool, err error) {
			if i == 0 {
				if err := p.begin(ctx, marker); err != nil {
					return false, err
				}
			}

			changed, err = step.Do(ctx)
			isLastReload := i == len(steps)-1 && len(p.reloads) > 0
			if err != nil || !isLastReload {
				return changed, err
			}

			return changed, withTree(p.Env.Root, func(tree *host.Tree) error {
				_, err := tree.Own().Remove(marker)
				return err
			})
		}
	}

	return steps
}

// begin checks the task's prerequisites and records that reloads are due.
func (p *plan) begin(ctx context.Context, marker string) error {
	for _, other := range p.after {
		if r := drift.Check(ctx, other); r.Err != nil || !r.Before.InSync() {
			return fmt.Errorf("%s must be corrected first", other.id)
		}
	}

	if len(p.reloads) == 0 {
		return nil
	}

	return p.putState(ctx, marker, "")
}

// putState writes one of Keel's own files, which handlers refuse to touch.
func (t *task) putState(ctx context.Context, name, content string) error {
	return withTree(t.Env.Root, func(tree *host.Tree) error {
		_, err := tree.Own().Put(ctx, name, strings.NewReader(content), host.Attr{Fresh: 0o644, Parents: 0o755})
		return err
	})
}

// runHandler reconciles one setting with a registered handler.
func (t *task) runHandler(ctx context.Context, name string, values params, o drift.Options) (r drift.Result) {
	h, err := t.Env.Handlers.Lookup(name)
	if err != nil {
		return drift.Result{Err: err}
	}

	spec := handler.Spec{
		ID:       t.id,
		Handler:  h,
		Params:   values,
		Verifier: systemd.Verifier{Window: t.StabilityWindow},
		Note:     func(text string) { t.warn(text) },
	}

	err = withTree(t.Env.Root, func(tree *host.Tree) error {
		target := handler.NewHost(t.Env.Root, tree, t.Env.Run).Target(spec)
		r = drift.Ensure(ctx, target, o)
		if refusal := r.Before.Refusal(); refusal != nil {
			return refusal
		}

		return r.Err
	})

	r.Err = err
	return r
}

// ensure adds a step if a handler has something to change, and reports whether it did.
func (p *plan) ensure(ctx context.Context, text, name string, values params) bool {
	r := p.runHandler(ctx, name, values, drift.Options{DryRun: true})
	p.fail(r.Err)

	if r.Err != nil || r.Before.InSync() {
		return false
	}

	p.changes = append(p.changes, drift.Step{
		Text: text,
		Do: func(ctx context.Context) (bool, error) {
			r := p.runHandler(ctx, name, values, drift.Options{})
			return r.Changed, r.Err
		},
	})

	return true
}

// ensurePath is ensure for a file or symlink, with a rollback if it is generated.
func (p *plan) ensurePath(ctx context.Context, text, name string, values params) bool {
	file := values["path"]

	if needed := p.ensure(ctx, text, name, values); !needed || !p.generated {
		return needed
	}

	restorer := "file"
	previous := params{"path": file, "ensure": "absent"}

	target, err := p.host.Files.Readlink(file)
	if err == nil && target != "" {
		restorer = "link"
		previous = params{"path": file, "target": target}
	} else if content, exists := p.read(file); exists {
		previous = params{"path": file, "content": content, "mode": p.mode(file)}
	}

	p.changes[len(p.changes)-1].Undo = func(ctx context.Context) error {
		return p.runHandler(ctx, restorer, previous, drift.Options{}).Err
	}

	return true
}

// read returns the exact bytes of a file.
func (p *plan) read(name string) (content string, exists bool) {
	data, err := p.host.Files.Read(name, 16<<20)
	if !host.IsMissing(err) {
		p.fail(err)
	}

	return string(data), err == nil
}

func (p *plan) exists(names ...string) bool {
	found, problem := p.host.Exists(names...)
	if problem != nil {
		p.fail(errors.New(problem.Reason))
	}

	return found
}

// mode returns the current mode of a file, or the default for a new one.
func (p *plan) mode(name string) string {
	if info, err := p.host.Files.Stat(name); err == nil {
		return fmt.Sprintf("%04o", info.Mode().Perm())
	}
	return "0644"
}

func (p *plan) write(ctx context.Context, name, content, mode string) bool {
	text := fmt.Sprintf("write %s (mode %s)", name, mode)
	return p.ensurePath(ctx, text, "file", params{"path": name, "content": content, "mode": mode})
}

// edit rewrites a file that Keel shares with others. A missing file is empty.
func (p *plan) edit(ctx context.Context, name string, change func(string) string) bool {
	before, _ := p.read(name)
	after := change(before)
	return after != before && p.write(ctx, name, after, p.mode(name))
}

func (p *plan) link(ctx context.Context, name, target string) {
	text := fmt.Sprintf("link %s (-> %s)", name, target)
	p.ensurePath(ctx, text, "link", params{"path": name, "target": target, "force": "true"})
}

func (p *plan) remove(ctx context.Context, name string) {
	p.ensurePath(ctx, "remove "+name, "file", params{"path": name, "ensure": "absent"})
}

// foreign reports whether a file has content that lacks Keel's marker.
func (p *plan) foreign(name, marker string) bool {
	content, _ := p.read(name)
	return content != "" && !strings.Contains(content, marker)
}

// claim refuses the task if a file belongs to someone else.
func (p *plan) claim(name, marker string) {
	if p.foreign(name, marker) {
		p.fail(errForeign(name))
	}
}

func errForeign(name string) error {
	return fmt.Errorf("%s was not written by keel: move it away and apply again", name)
}

// action returns a step that always counts as a change.
func action(text string, do func(context.Context) error) drift.Step {
	return drift.Step{
		Text: text,
		Do: func(ctx context.Context) (bool, error) {
			err := do(ctx)
			return err == nil, err
		},
	}
}

// command returns a step that runs a program on the live host.
func (p *plan) command(summary string, timeout time.Duration, argv ...string) drift.Step {
	c := command.Cmd{Argv: argv, Live: true, Timeout: timeout}
	return action(fmt.Sprintf("%s (%s)", summary, c), func(ctx context.Context) error {
		_, err := p.Env.Run.Run(ctx, c)
		return err
	})
}

func (p *plan) run(summary string, argv ...string) {
	p.changes = append(p.changes, p.command(summary, 5*time.Minute, argv...))
}

func (p *plan) systemctl(verb, unit string, flags ...string) drift.Step {
	return action(verb+" "+unit, func(ctx context.Context) error {
		return command.Systemd(p.Env.Run).Do(ctx, verb, unit, flags...)
	})
}

// record adds a step that updates one of Keel's own files.
func (p *plan) record(name, content string) {
	if current, _ := p.read(name); current != content {
		p.changes = append(p.changes, action("write "+name, func(ctx context.Context) error {
			return p.putState(ctx, name, content)
		}))
	}
}

func appendLine(text, line string) string {
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	return text + line + "\n"
}

// setVariable sets a variable in a shell-style file, in place if it is already assigned.
func setVariable(text, name, value string) string {
	assignment := regexp.MustCompile(`(?m)^([ \t]*(?:export[ \t]+)?)` + name + `=.*$`)
	line := name + `="` + value + `"`
	switch {
	case conf.Assignments(text, name)[name] == value:
		return text
	case assignment.MatchString(text):
		return assignment.ReplaceAllString(text, "${1}"+line)
	}

	return appendLine(text, line)
}
