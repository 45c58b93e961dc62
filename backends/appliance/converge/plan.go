package converge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/observe/system"
	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// A plan collects the steps of a task. Building a plan does not change the host.
//
// Methods such as write and ensure add a step only if the host differs from the desired state. They do not return
// errors, but store them in the plan. If any error is recorded, the whole task is refused before it makes its first
// change.
//
// A planner makes every change through such methods, so that a dry run can show the change and an undo can revert it.
type plan struct {
	*task
	host   observe.Inspector
	spec   *apispec.Spec
	report drift.Report

	// generated is set if Keel renders the task's files from scratch instead of editing them. Such files may be
	// replaced even if keel diff cannot parse them, and they are restored if a later step of the task fails.
	generated bool

	changes []drift.Step
	// reloads run after the changes. They also run if there are no changes now, but an earlier apply was interrupted
	// before it finished its reloads.
	reloads []drift.Step
	err     error
	steps   []drift.Step // the result of finish

	staged   map[string]string // by path, the content that files will have after the changes planned so far
	onDryRun []func()          // called in a dry run, to make the planned changes visible to later tasks
}

const (
	defaultTimeout = 5 * time.Minute
	maxFile        = 16 << 20 // bytes
)

type params = map[string]string

// fail records the first error.
func (p *plan) fail(err error) {
	if p.err == nil {
		p.err = err
	}
}

// drifted reports whether a field at or below the given path has drifted or is unknown. Without a path, it considers
// all of the task's fields.
func (p *plan) drifted(path ...string) bool {
	return slices.ContainsFunc(p.report, func(f drift.Finding) bool {
		outOfSync := f.Verdict == drift.Drift || f.Verdict == drift.Unreadable
		return outOfSync && drift.Path(path).Covers(f.Path)
	})
}

// finish returns the steps to run: the planned changes, followed by the reloads of services. If err
// is not nil or planning has failed otherwise, it returns a single step that refuses to run and
// says why.
func (p *plan) finish(err error) []drift.Step {
	// If there are reloads, the first step creates a marker file and the last reload removes it. A
	// marker left by an interrupted apply makes the next apply run the reloads, even though the
	// files are already correct.
	if !p.generated {
		counted := slices.DeleteFunc(slices.Clone(p.report), func(f drift.Finding) bool {
			return !p.counts(f)
		})

		if refusal := counted.Refusal(); refusal != nil {
			err = refusal
		}
	}

	p.fail(err)

	if p.err != nil {
		return []drift.Step{{Text: p.id, Refuse: report.OneLine(p.err)}}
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

	steps[0].DryRun = p.pretend
	return steps
}

// pretend replaces the plan's steps in a dry run. It records the planned changes in memory, so that
// the rest of the spec is planned as if they had been made.
func (p *plan) pretend(context.Context) error {
	if p.Host.Staged != nil {
		maps.Copy(p.Host.Staged, p.staged)
	}

	for _, stage := range p.onDryRun {
		stage()
	}

	return nil
}

// checkAccess makes the plan fail if err is not nil, which means that the change may end remote access to the host. If
// the user has accepted that risk, as with --allow-lockout, checkAccess only warns.
func (p *plan) checkAccess(err error) {
	switch {
	case err == nil:
	case p.Env.AllowLockout:
		p.warn(err.Error())
	default:
		p.fail(fmt.Errorf("%w; to go ahead, use --confirm-within or --allow-lockout", err))
	}
}

// requireTools refuses the task if the root is not the live system and the user has not passed --run-root-tools. The
// argument lists the programs that the task would run from that root, and appears in the error message.
func (p *plan) requireTools(names string) {
	if !p.host.Live && !p.RunRootTools {
		p.fail(errNoConsent(names, p.Env.Root))
	}
}

// begin runs before the plan's first step. It fails if a task that this one depends on (p.after) still has drift. If
// the plan will reload services, begin creates the given marker file, which tells the next apply to do the reloads if
// this one is interrupted.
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

// putState writes one of Keel's own state files. It bypasses the file handler, which refuses to change these files.
func (t *task) putState(ctx context.Context, name, content string) error {
	return withTree(t.Env.Root, func(tree *host.Tree) error {
		_, err := tree.Own().Put(ctx, name, strings.NewReader(content), host.Attr{Fresh: 0o644, Parents: 0o755})
		return err
	})
}

// runHandler runs the named resource handler, such as "file" or "user", with the given parameters. The recorder
// receives the changes for an undo, and may be nil.
func (t *task) runHandler(
	ctx context.Context,
	tree *host.Tree,
	recorder host.Recorder,
	name string,
	values params,
	o drift.Options,
) drift.Result {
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

	r := drift.Ensure(ctx, handler.NewExecutor(t.Env.Root, tree, t.Env.Run).WithUndo(recorder).Target(spec), o)
	if refusal := r.Before.Refusal(); refusal != nil {
		r.Err = refusal
	}

	return r
}

// checkHandler runs a handler as a dry run, and returns the result.
func (t *task) checkHandler(ctx context.Context, name string, values params) (r drift.Result) {
	r.Err = withTree(t.Env.Root, func(tree *host.Tree) error {
		r = t.runHandler(ctx, tree, nil, name, values, drift.Options{DryRun: true})
		return r.Err
	})

	return r
}

// needsHandler reports whether a handler has something to change.
func (p *plan) needsHandler(ctx context.Context, name string, values params) bool {
	r := p.checkHandler(ctx, name, values)
	p.fail(r.Err)

	return r.Err == nil && !r.Before.InSync()
}

// applyHandler runs a handler, and records the handler's changes in the undo log.
func (p *plan) applyHandler(ctx context.Context, name string, values params) (changed bool, err error) {
	err = withTree(p.Env.Root, func(tree *host.Tree) error {
		r := p.runHandler(ctx, tree, p, name, values, drift.Options{})
		changed = r.Changed

		return r.Err
	})

	return changed, err
}

// ensure adds a step that runs the named handler with the given parameters, unless the host is already in that state.
// The user sees the text as the step's description. The result is true if a step was added.
func (p *plan) ensure(ctx context.Context, text, name string, values params) bool {
	staged, isStaged := p.stagedContent(values["path"])

	needed := p.needsHandler(ctx, name, values)
	// The handler compared the file on disk, but an earlier step will have replaced that content.
	if isStaged && name == "file" {
		needed = staged != values["content"]
	}

	if needed {
		p.changes = append(p.changes, drift.Step{
			Text: text,
			Do:   func(ctx context.Context) (bool, error) { return p.applyHandler(ctx, name, values) },
		})
	}

	return needed
}

// stagedContent returns the content that an earlier step, which has not run yet, will write to a file. The step belongs
// to this plan or, in a dry run, to an earlier task. It returns false if there is no such step.
func (p *plan) stagedContent(name string) (content string, ok bool) {
	if content, ok := p.staged[name]; ok {
		return content, true
	}

	content, ok = p.host.Staged[name]
	return content, ok
}

// saving wraps a step so that it first saves the given files in the undo log. Use it for a step that changes files
// without a handler, such as by running locale-gen.
func (p *plan) saving(step drift.Step, files ...string) drift.Step {
	do := step.Do

	step.Do = func(ctx context.Context) (changed bool, err error) {
		err = withTree(p.Env.Root, func(tree *host.Tree) error { return tree.Preserve(ctx, p, host.Follow, files...) })
		if err != nil {
			return false, err
		}

		return do(ctx)
	}

	return step
}

// recording wraps a step so that it first adds the given record to the undo log.
func (p *plan) recording(step drift.Step, record host.UndoRecord) drift.Step {
	do := step.Do

	step.Do = func(ctx context.Context) (bool, error) {
		if err := p.Record(ctx, host.Change{UndoRecord: record}); err != nil {
			return false, err
		}

		return do(ctx)
	}

	return step
}

// undoneBy wraps a step so that it first records the given command in the undo log. An undo runs that command to revert
// the step.
func (p *plan) undoneBy(step drift.Step, argv ...string) drift.Step {
	return p.recording(step, host.UndoRecord{Command: argv})
}

// undoneLastBy wraps a step so that it first records the given command in the undo log. An undo runs that command only
// after it has restored all files.
func (p *plan) undoneLastBy(step drift.Step, argv ...string) drift.Step {
	return p.recording(step, host.UndoRecord{Command: argv, Deferred: true})
}

// ensurePath adds a step that brings the file or symlink at values["path"] into the state that
// values describes, and reports whether a step was needed. name selects the handler, such as
// "file", and text describes the step to the user. If p.generated is set, the step is rolled back
// when a later step fails.
func (p *plan) ensurePath(ctx context.Context, text, name string, values params) bool {
	file := values["path"]

	if !p.ensure(ctx, text, name, values) {
		return false
	}

	if p.generated {
		p.changes[len(p.changes)-1].Undo = p.restorer(file)
	}

	target, _ := p.host.Files.Readlink(file)
	if name == "file" && (target == "" || values["ensure"] != "absent") {
		p.showText(file, values["content"])
	}

	return true
}

// restorer captures the current state of a file or symlink, and returns a function that restores this state. If the
// path does not exist now, the function removes it.
func (p *plan) restorer(file string) func(context.Context) error {
	name := "file"
	previous := params{"path": file, "ensure": "absent"}

	target, err := p.host.Files.Readlink(file)
	if err == nil && target != "" {
		name = "link"
		previous = params{"path": file, "target": target}
	} else if content, exists := p.read(file); exists {
		previous = params{"path": file, "content": content, "mode": p.mode(file)}
	}

	return func(ctx context.Context) error {
		_, err := p.applyHandler(ctx, name, previous)
		return err
	}
}

// read returns the exact content of a file, including the changes planned so far. A missing file is not an error, but
// any other failure refuses the task.
func (p *plan) read(name string) (content string, exists bool) {
	if content, ok := p.staged[name]; ok {
		return content, true
	}

	content, err := p.host.ReadExact(name, maxFile)
	if !host.IsMissing(err) {
		p.fail(err)
	}

	return content, err == nil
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

// edit adds a step that rewrites a file, and reports whether a step was needed. The callback receives the current text
// and returns the new text. A missing file is treated as empty. The file keeps its mode, because this method is meant
// for files that other programs edit too.
func (p *plan) edit(ctx context.Context, name string, change func(string) string) bool {
	data, err := p.host.Files.Read(name, maxFile) // fails unless the file is text
	if err != nil && !host.IsMissing(err) {
		p.fail(fmt.Errorf("%s: %w", name, err))
	}

	before := string(data)

	after := change(before)
	if after == before {
		return false
	}

	p.checkOwner(name, before)
	return p.write(ctx, name, after, p.mode(name))
}

// ownerComment matches the header comments with which tools such as Ansible and Puppet mark the files that they manage.
var ownerComment = regexp.MustCompile(
	`(?im)^#.*(?:\b(?:managed|generated|maintained) by (ansible|puppet|salt|chef|cfengine)|\b(ansible) managed(?:$|[:.,]))`)

// checkOwner looks for another program that manages the whole file and would overwrite Keel's edit. It refuses the task
// if cloud-init manages /etc/hosts, and warns if a comment in the file says that another tool manages it.
func (p *plan) checkOwner(name, text string) {
	if name == observe.HostsFile {
		p.fail(system.CheckHostsOwner(p.host))
	}

	if match := ownerComment.FindStringSubmatch(text); match != nil {
		p.warn(fmt.Sprintf(
			"%s is managed by %s, which may revert this change: make the same change in that tool's configuration",
			name, match[1]+match[2]))
	}
}

func (p *plan) link(ctx context.Context, name, target string) {
	text := fmt.Sprintf("link %s (-> %s)", name, target)
	p.ensurePath(ctx, text, "link", params{"path": name, "target": target, "force": "true"})
}

func (p *plan) remove(ctx context.Context, name string) {
	p.ensurePath(ctx, "remove "+name, "file", params{"path": name, "ensure": "absent"})
}

// foreign reports whether someone other than Keel wrote a file. It assumes so if the file is not empty and lacks the
// given marker text, which Keel puts in its own files.
func (p *plan) foreign(name, marker string) bool {
	content, _ := p.read(name)
	return content != "" && !strings.Contains(content, marker)
}

// claim makes the plan fail if the file is not empty and lacks the given marker text, which Keel puts in its own files.
// This keeps Keel from overwriting a file that someone else wrote.
func (p *plan) claim(name, marker string) {
	if p.foreign(name, marker) {
		p.fail(errForeign(name))
	}
}

func errForeign(name string) error {
	return fmt.Errorf("%s was not written by keel, so apply does not replace it: move the file away and apply again", name)
}

// action returns a step that runs the given function. The step reports a change whenever the function succeeds.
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
	c := command.Cmd{Argv: argv, Live: true, Verbose: true, Timeout: timeout}
	return action(fmt.Sprintf("%s (%s)", summary, c), func(ctx context.Context) error {
		return withTree(p.Env.Root, func(tree *host.Tree) error {
			_, err := tools.Recording(p.Env.Run, tree, p).Run(ctx, c)
			return err
		})
	})
}

func (p *plan) systemctl(verb, unit string, flags ...string) drift.Step {
	text := strings.Join(slices.Concat([]string{"run systemctl", verb}, flags, []string{unit}), " ")

	return action(text, func(ctx context.Context) error {
		return command.Systemd(p.Env.Run).Do(ctx, verb, unit, flags...)
	})
}

// ownChange returns a step that changes one of Keel's own state files, and that keel diff does not list. The step saves
// the file in the undo log, and then runs the given function to make the change.
func (p *plan) ownChange(text, file string, do func(context.Context) error) drift.Step {
	step := action(text, do)
	step.Internal = true

	return p.saving(step, file)
}

// record adds a step that writes one of Keel's own state files, unless the file already has this content.
func (p *plan) record(name, content string) {
	if current, _ := p.read(name); current != content {
		put := func(ctx context.Context) error { return p.putState(ctx, name, content) }

		p.changes = append(p.changes, p.ownChange("write "+name, name, put))
		p.showText(name, content)
	}
}

func appendLine(text, line string) string {
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	return text + line + "\n"
}

// setVariable returns the text of a shell-style file with a variable set to value. It replaces any existing assignments
// in place, and otherwise appends one.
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
