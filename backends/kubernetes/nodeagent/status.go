package nodeagent

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/restart"
)

// maxStatus is the maximum size of a status file in bytes.
const maxStatus = 64 << 10

// broken is the extension for an unreadable status.
const broken = ".broken"

// status returns the status after a run that ended at now.
func (e *entry) status(res drift.Result, now time.Time) v1alpha1.NodeStatus {
	s := v1alpha1.NodeStatus{
		LastRunTime:        metav1.Time{Time: now.UTC().Truncate(time.Second)},
		LastResult:         v1alpha1.Success,
		Reason:             v1alpha1.ReasonApplied,
		Changed:            res.Changed,
		RestartPending:     e.pending,
		ObservedGeneration: e.config.Generation,
	}
	c := e.content
	if c != nil {
		s.TriggerDigest = c.Digest
	}
	switch {
	case res.Err != nil:
		s.LastResult, s.Reason, s.Message = v1alpha1.Error, v1alpha1.ReasonFailed, report.OneLine(res.Err)
	case c != nil && c.Excluded:
		s.Reason, s.Message = v1alpha1.ReasonNotSelected, c.Idle()
	case c != nil && c.Suspend:
		s.Reason, s.Message = v1alpha1.ReasonSuspended, c.Idle()
	default:
		s.Message = strings.Join(append([]string{e.did(res)}, e.notes...), "; ")
	}
	if len(e.config.Ignored) > 0 {
		s.Message += "; unknown and without effect: " + strings.Join(e.config.Ignored, ", ")
	}
	s.Message = cut(s.Message, v1alpha1.MaxMessage)
	return s
}

// maxCause is the maximum length of a cause in bytes. It leaves room for the rest of the
// message.
const maxCause = 160

// explain returns why a run changed the machine, what and which fields, without values:
// "drifted: /etc/motd (content, mode)". It is empty if the run only restarted services.
func (e *entry) explain(res drift.Result) string {
	if e.content == nil || !slices.ContainsFunc(res.Steps, func(o drift.Outcome) bool { return o.Changed && restarts(o.Step) == "" }) {
		return ""
	}
	why, now, last := "drifted", e.ranFor, e.inPlace
	switch {
	case last == trigger{}:
		why = "first run"
	case now.uid != last.uid || now.generation != last.generation || now.digest != last.digest || now.secrets != last.secrets:
		why = "edited"
	}
	var fields []string
	for _, f := range res.Before {
		if f.Verdict == drift.Drift && !slices.Equal(f.Path, drift.Path{restart.Field}) {
			fields = append(fields, f.Path.String())
		}
	}
	text := why
	if subject := e.content.Subject(); subject != "" {
		text += ": " + subject
	}
	if len(fields) > 0 {
		text += " (" + strings.Join(fields, ", ") + ")"
	}
	return cut(text, maxCause)
}

// did describes a run without an error.
func (e *entry) did(res drift.Result) string {
	var done []string
	for _, one := range []struct{ leaf, text string }{
		{"", "configuration applied"}, {restart.Reload, "unit files reloaded"}, {restart.ReloadUnits, "services reloaded"},
		{restart.Field, "services restarted"},
	} {
		if slices.ContainsFunc(res.Steps, func(o drift.Outcome) bool { return o.Changed && restarts(o.Step) == one.leaf }) {
			done = append(done, one.text)
		}
	}
	text := cmp.Or(strings.Join(done, ", "), "configuration in place")
	if e.cause != "" {
		text += "; " + e.cause
	}
	return text
}

// restarts returns restart.Leaf for a step that restarts units, restart.Reload for a
// daemon-reload, restart.ReloadUnits for reloads of units, and "" for a step of the change.
func restarts(s drift.Step) string {
	if len(s.Writes) == 1 && s.Writes[0][0] == restart.Field {
		return s.Writes[0][len(s.Writes[0])-1]
	}
	return ""
}

// cut shortens s to at most most bytes, without splitting a character, and marks the
// cut. It also removes control characters, which may come from a command's output.
func cut(s string, most int) string {
	return document.Cut(document.Printable(strings.NewReplacer("\n", " ", "\t", " ").Replace(strings.ToValidUTF8(s, "\uFFFD"))), most)
}

// changed reports whether s differs from the previous status. A successful run without
// changes does not count.
func changed(before, s v1alpha1.NodeStatus) bool {
	if s.Changed || s.LastResult != before.LastResult || s.RestartPending != before.RestartPending ||
		s.ObservedGeneration != before.ObservedGeneration || s.TriggerDigest != before.TriggerDigest {
		return true
	}
	return s.Reason != before.Reason || s.Message != before.Message && s.Reason != v1alpha1.ReasonApplied
}

// statuses stores the status of each NodeConfig in a file.
type statuses struct {
	tree *host.Tree // of this machine, so errors have paths as known here
	dir  string     // absolute
	log  *slog.Logger
}

// openStatuses creates the directory if missing. It must not be the directory of the
// NodeConfigs, which would read the statuses.
func openStatuses(dir, configDir string, log *slog.Logger) (*statuses, error) {
	path, err := filepath.Abs(dir)
	if err != nil || dir == "" {
		return nil, &report.ExitError{Code: report.ExitInvalid, Err: errors.New("state-dir: name a directory")}
	}
	this, err := host.OpenTree("/")
	if err != nil {
		return nil, err
	}
	w := &statuses{tree: this.Own(), dir: path, log: log}
	if err := w.make(); err != nil {
		return nil, errors.Join(fmt.Errorf("state-dir: %w", err), this.Close())
	}
	if state, err := os.Stat(path); err == nil {
		if configs, err := os.Stat(configDir); err == nil && os.SameFile(state, configs) {
			err := &report.ExitError{Code: report.ExitInvalid, Err: fmt.Errorf("state-dir %s: is the config-dir too: name another directory", dir)}
			return nil, errors.Join(err, this.Close())
		}
	}
	return w, nil
}

// make creates the directory, which may have been removed in the meantime.
func (w *statuses) make() error {
	if _, err := w.tree.Mkdir(filepath.Dir(w.dir), 0o755); err != nil {
		return err
	}
	_, err := w.tree.Mkdir(w.dir, 0o700) // messages and digests are for root only
	return err
}

// path returns the path of a status file.
func (w *statuses) path(file string) string { return filepath.Join(w.dir, file) }

// save writes a status if it changed. An error is logged, and the next run retries.
func (w *statuses) save(ctx context.Context, name string, _ types.UID, s v1alpha1.NodeStatus) {
	file := nodeconfig.FileName(name)
	before, exists, err := w.load(file)
	if err != nil {
		w.setAside(ctx, file, err)
	}
	if exists && err == nil && !changed(before, s) {
		return
	}
	data, err := json.MarshalIndent(s, "", "  ")
	if err == nil {
		err = w.put(ctx, file, append(data, '\n'))
	}
	if err != nil {
		w.log.Error("status cannot be written", "target", name, "err", err)
	}
}

func (w *statuses) put(ctx context.Context, file string, data []byte) error {
	if err := w.make(); err != nil {
		return err
	}
	mode := fs.FileMode(0o600)
	_, err := w.tree.Put(ctx, w.path(file), bytes.NewReader(data), host.Attr{Mode: &mode})
	return err
}

// load reads a status; there is false if it does not exist.
func (w *statuses) load(file string) (s v1alpha1.NodeStatus, exists bool, err error) {
	data, err := w.tree.Read(w.path(file), maxStatus)
	if errors.Is(err, fs.ErrNotExist) {
		return s, false, nil
	}
	if err != nil {
		return s, true, err
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&s); err != nil {
		return s, true, err
	}
	if dec.More() || s.LastRunTime.IsZero() || s.LastResult != v1alpha1.Success && s.LastResult != v1alpha1.Error {
		return s, true, errors.New("is no status")
	}
	return s, true, nil
}

// setAside renames a broken status so that a person can read it.
func (w *statuses) setAside(ctx context.Context, file string, why error) {
	data, err := w.tree.Read(w.path(file), maxStatus)
	if err == nil {
		err = w.put(ctx, file+broken, data)
	}
	if err != nil {
		w.log.Error("status is broken and is replaced", "file", w.path(file), "err", why)
		return
	}
	w.log.Error("status is broken; setting it aside and writing it again", "file", w.path(file), "aside", w.path(file+broken), "err", why)
}

// err returns nil: write errors are logged.
func (w *statuses) err() error { return nil }

// close closes the directory. All statuses are already on disk.
func (w *statuses) close(context.Context) error { return w.tree.Close() }

// names lists the NodeConfigs with a status on this machine, except those whose names
// are too long for a file.
func (w *statuses) names() map[string]bool {
	names := map[string]bool{}
	files, err := w.tree.List(w.dir)
	if err != nil && !host.IsMissing(err) {
		w.log.Error("statuses cannot be listed", "err", err)
	}
	for _, file := range files {
		name, ours := strings.CutSuffix(file, nodeconfig.Suffix)
		if !ours || nodeconfig.FileName(name) != file {
			continue
		}
		s, exists, err := w.load(file)
		if err == nil && exists && s.Reason != v1alpha1.ReasonNotSelected {
			names[name] = true
		}
	}
	return names
}

// sweep removes the statuses of deleted NodeConfigs. Files that are not statuses stay.
func (w *statuses) sweep(byFile map[string]string) {
	files, err := w.tree.List(w.dir)
	if host.IsMissing(err) {
		return
	}
	if err != nil {
		w.log.Error("statuses cannot be listed", "err", err)
		return
	}
	for _, file := range files {
		if _, exists := byFile[file]; exists || !strings.HasSuffix(file, nodeconfig.Suffix) {
			continue
		}
		if _, exists, err := w.load(file); err != nil || !exists {
			continue
		}
		if _, err := w.tree.Remove(w.path(file)); err != nil {
			w.log.Error("status of a NodeConfig that is gone cannot be removed", "file", w.path(file), "err", err)
		}
	}
}
