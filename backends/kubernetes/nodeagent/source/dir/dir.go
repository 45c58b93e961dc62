// Package dir reads NodeConfigs, ConfigMaps and Secrets from a directory.
package dir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig/facts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	// settleDelay is the minimum age of a file before its modification time is trusted: file
	// systems have a resolution of up to two seconds, so two writes may have the same
	// time.
	settleDelay = 3 * time.Second
	// startupTimeout is how long the agent waits at its start for new files: one of them may
	// own what another NodeConfig claims too.
	startupTimeout = 4 * settleDelay
)

// Options configures a Source.
type Options struct {
	Dir       string
	FactsFile string // optional
	Eager     bool   // read files immediately, even if they may still be being written
}

// Open returns a Source, after checking that the directory and the facts file are readable.
func Open(ctx context.Context, env plugin.Env, o Options) (*Source, error) {
	if _, err := list(ctx, o.Dir); err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: fmt.Errorf("config-dir %s: %w", o.Dir, localfile.Cause(err))}
	}
	if _, _, err := nodeconfig.CollectFacts(ctx, nil, o.FactsFile); err != nil {
		return nil, err
	}
	return &Source{Options: o, handlers: env.Handlers, now: env.Now, log: env.Log}, nil
}

// A Source reads NodeConfigs from the files of a directory: *.yaml, *.yml and
// *.json, except hidden files and subdirectories. It polls, and reads only files that
// changed. An unreadable file is logged once and removes nothing: its last valid
// content stays in use. It is not safe for concurrent use.
type Source struct {
	Options
	handlers    *plugin.Registry[handler.Handler]
	now         func() time.Time
	log         *slog.Logger
	files       map[string]*file // by name
	started     time.Time        // first scan
	round       int              // number of scans
	dataVersion int              // version of all ConfigMaps and Secrets
	// Result of the last changes, and the ConfigMaps and Secrets of version indexed.
	current    map[string]*nodeconfig.Config
	data       nodeconfig.Dataset
	indexed    int
	readErr    error    // why documents may be missing from data
	scanErr    error    // from the last scan
	overridden []string // facts of FactsFile that the host contradicts
	watched    []string // titles that NodeConfigs reference
}

// A file is the state of one file.
type file struct {
	path    string
	round   int         // last scan that found it
	info    fs.FileInfo // of the content that was read, or must be read
	since   time.Time   // when info was first seen
	fresh   bool        // info may hide another write: read again
	read    bool
	err     error                      // why the whole file is unreadable
	configs []*nodeconfig.Config       // in file order
	data    []*nodeconfig.DataDocument // in file order
}

// Changes returns what changed in the files since the last call. With eager it reads
// every file at once. Otherwise it leaves a file alone until it has not changed for
// racy: it may still be growing, and a YAML document that is cut off may be valid. If
// the directory is unreadable, everything stays as it is.
func (f *Source) Changes(ctx context.Context) (c source.Changes, err error) {
	changed, err := f.scan(ctx, f.Eager)
	switch {
	case ctx.Err() != nil, nodeconfig.ErrorText(err) == nodeconfig.ErrorText(f.scanErr):
	case err != nil:
		f.log.Error("cannot read directory; keeping the last valid content of every file", "err", err)
	default:
		f.log.Info("directory is readable again", "config-dir", f.Dir)
	}
	f.scanErr = err
	if changed {
		c = f.compare()
	}
	c.Partial = f.startingUp()
	return c, err
}

// startingUp reports whether the agent has just started and a file is still too new to be
// read.
func (f *Source) startingUp() bool {
	since := f.now().Sub(f.started)
	return since >= 0 && since < startupTimeout && errors.Is(f.unloadedErr(), source.ErrNotSynced)
}

// compare returns the difference from the last result.
func (f *Source) compare() (c source.Changes) {
	before := f.current
	f.current = map[string]*nodeconfig.Config{}
	for _, config := range f.configs() {
		if config.Name == "" || f.current[config.Name] != nil {
			continue
		}
		f.current[config.Name] = config
		if config != before[config.Name] {
			c.Updated = append(c.Updated, config)
		}
	}
	for name := range before {
		if f.current[name] == nil {
			c.Deleted = append(c.Deleted, name)
		}
	}
	if f.dataVersion != f.indexed || f.data == nil {
		keys := nodeconfig.Dataset{}
		maps.Copy(keys, f.data)
		f.data, f.indexed = f.index(), f.dataVersion
		maps.Copy(keys, f.data)
		c.Data = slices.Collect(maps.Keys(keys))
	}
	if unread := f.unloadedErr(); nodeconfig.ErrorText(unread) != nodeconfig.ErrorText(f.readErr) {
		f.readErr, c.Data = unread, append(c.Data, f.watched...)
	}
	return c
}

// unloadedErr returns why nothing is known of a file, or nil. As long as one is new, that is
// source.ErrNotSynced.
func (f *Source) unloadedErr() (err error) {
	for _, name := range slices.Sorted(maps.Keys(f.files)) {
		known := f.files[name]
		switch {
		case len(known.configs)+len(known.data) > 0:
		case known.err == nil:
			return fmt.Errorf("%s: %w", known.path, source.ErrNotSynced)
		case err == nil:
			err = fmt.Errorf("%s: %w", known.path, known.err)
		}
	}
	return err
}

// A dirEntry file is a document file as found in the directory.
type dirEntry struct {
	path string
	info fs.FileInfo
	err  error // of reading info
}

// list finds the document files of a directory. If ctx ends it returns at once, also if
// the directory is on a file server that does not answer.
func list(ctx context.Context, dir string) ([]dirEntry, error) {
	return localfile.Await(ctx, func() (files []dirEntry, err error) {
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			if !localfile.IsDocument(e.Name()) {
				continue
			}
			file := dirEntry{path: filepath.Join(dir, e.Name())}
			if file.info, file.err = os.Stat(file.path); file.err != nil {
				if _, gone := os.Lstat(file.path); errors.Is(gone, fs.ErrNotExist) {
					file.err = nil // deleted since the directory was read; the next scan handles it
				}
			}
			files = append(files, file)
		}
		return files, err
	})
}

// scan reads files that changed. It reports whether any content changed.
func (f *Source) scan(ctx context.Context, eager bool) (changed bool, err error) {
	files, err := list(ctx, f.Dir)
	if err != nil {
		return false, fmt.Errorf("read directory %s: %w", f.Dir, localfile.Cause(err))
	}
	if f.files == nil {
		f.files, f.started = map[string]*file{}, f.now()
	}
	f.round++
	for _, found := range files {
		name := filepath.Base(found.path)
		known := f.files[name]
		if known == nil {
			known = &file{path: found.path}
			f.files[name] = known
		}
		known.round = f.round
		if f.read(ctx, known, found, eager) {
			changed = true
		}
		if ctx.Err() != nil {
			return false, ctx.Err() // unread files are not deleted files
		}
	}
	for name, known := range f.files {
		if known.round != f.round {
			delete(f.files, name)
			changed = true
			f.dataVersion += min(1, len(known.data))
		}
	}
	return changed, nil
}

// read reads a file if necessary. It reports whether its content changed.
func (f *Source) read(ctx context.Context, known *file, found dirEntry, eager bool) (changed bool) {
	info := found.info
	if info == nil {
		known.info = nil
		return found.err != nil && f.markUnreadable(known, localfile.Cause(found.err))
	}
	now := f.now()
	if known.info == nil || !sameFile(known.info, info) {
		known.info, known.since, known.read = info, now, false
		known.fresh = now.Sub(info.ModTime()) < settleDelay
	}
	switch {
	case known.read && !known.fresh:
		return false
	case !known.read && !eager && now.Sub(known.since) < settleDelay && now.Sub(info.ModTime()) < settleDelay:
		return false // it may still be growing
	}
	data, err := localfile.ReadEntry(ctx, known.path)
	if ctx.Err() != nil {
		return false
	}
	if err != nil {
		known.info = nil
		return f.markUnreadable(known, err)
	}
	known.read = true
	known.fresh = known.fresh && now.Sub(known.since) < settleDelay
	return f.parse(ctx, known, data)
}

// sameFile reports whether a file looks unchanged.
func sameFile(a, b fs.FileInfo) bool {
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && a.Mode() == b.Mode() &&
		host.ChangeTime(a).Equal(host.ChangeTime(b))
}

// markUnreadable records that a whole file is unreadable.
func (f *Source) markUnreadable(known *file, err error) (changed bool) {
	if known.err != nil && known.err.Error() == err.Error() {
		return false
	}
	known.err = err
	kept := 0
	for _, d := range known.data {
		if d.Valid {
			kept++
		}
	}
	for i, c := range known.configs {
		if last := c.Effective(); last != nil {
			kept++
			known.configs[i] = last.WithError(err)
		}
	}
	if kept == 0 {
		f.log.Error("cannot read file; nothing in it is managed until it is fixed", "file", known.path, "err", err)
	} else {
		f.log.Error("cannot read file; keeping its last valid content", "file", known.path, "err", err, "kept", kept)
	}
	return true
}

// parse parses the documents of a file.
func (f *Source) parse(ctx context.Context, known *file, data []byte) (changed bool) {
	docs, err := v1alpha1.Parse(data)
	if err == nil && len(docs) == 0 {
		err = errors.New("holds no document; to keep nothing from it any more, remove the file")
	}
	if err != nil {
		return f.markUnreadable(known, err)
	}
	e := edit{directory: f, known: known, names: map[string]bool{}, changed: known.err != nil}
	for i, doc := range docs {
		if ctx.Err() != nil {
			return false
		}
		origin := known.source(i, len(docs))
		if doc.Data != nil {
			e.datum(origin, doc)
		} else {
			e.config(origin, doc)
		}
	}
	return e.end()
}

// same reports whether two configs have equal content.
func same(a, b *nodeconfig.Config) bool {
	return a.Name == b.Name && a.Digest == b.Digest && a.Generation == b.Generation &&
		a.Created.Equal(b.Created) && a.Source == b.Source && nodeconfig.ErrorText(a.Err) == nodeconfig.ErrorText(b.Err)
}

// source names a document for messages.
func (known *file) source(i, of int) string {
	if of > 1 {
		return fmt.Sprintf("%s document %d", known.path, i+1)
	}
	return known.path
}

// configs lists the NodeConfigs of all files, in the order of the file names. A name in
// two documents is an error in both.
func (f *Source) configs() []*nodeconfig.Config {
	var configs []*nodeconfig.Config
	for _, name := range slices.Sorted(maps.Keys(f.files)) {
		configs = append(configs, f.files[name].configs...)
	}
	nodeconfig.MarkDuplicates(configs)
	return configs
}

// index returns the ConfigMaps and Secrets of all files.
func (f *Source) index() nodeconfig.Dataset {
	var data []*nodeconfig.DataDocument
	for _, name := range slices.Sorted(maps.Keys(f.files)) {
		data = append(data, f.files[name].data...)
	}
	return nodeconfig.Index(data)
}

// Notify returns nil, because the directory is polled.
func (*Source) Notify() <-chan struct{} { return nil }

// Facts combines the facts of the host with those in the facts file.
func (f *Source) Facts(ctx context.Context, files *host.View) (facts.Facts, error) {
	collected, overridden, err := nodeconfig.CollectFacts(ctx, files, f.FactsFile)
	if err == nil && !slices.Equal(overridden, f.overridden) {
		f.overridden = overridden
		nodeconfig.WarnOverridden(f.log, overridden, f.FactsFile)
	}
	return collected, err
}

// Data returns a ConfigMap or Secret, or nil if no file contains it.
func (f *Source) Data(key string) (*v1alpha1.Data, error) { return f.data.FindIn(key, f.readErr) }

// WatchData records what is referenced. All files are read anyway.
func (f *Source) WatchData(keys []string) { f.watched = keys }

// Errors lists errors of files and documents without the name of a NodeConfig.
func (f *Source) Errors() (unread, invalid []error) {
	for _, name := range slices.Sorted(maps.Keys(f.files)) {
		known := f.files[name]
		if known.err != nil {
			unread = append(unread, fmt.Errorf("%s: %w", known.path, known.err))
		}
		for _, c := range known.configs {
			if c.Name == "" {
				invalid = append(invalid, c.SourceErr())
			}
		}
		for _, d := range known.data {
			if d.Err != nil {
				invalid = append(invalid, d.SourceErr())
			}
		}
	}
	return unread, invalid
}

// Incomplete returns why not every document was readable, or nil. Only then does a
// missing name mean that the NodeConfig was deleted.
func (f *Source) Incomplete() (why error) {
	first := ""
	for name, known := range f.files {
		if err := known.incomplete(); err != nil && (why == nil || name < first) {
			first, why = name, err
		}
	}
	return why
}

func (known *file) incomplete() error {
	switch {
	case known.err != nil:
		return fmt.Errorf("%s: %w", known.path, known.err)
	case !known.read:
		return fmt.Errorf("%s: %w", known.path, source.ErrNotSynced)
	}
	for _, c := range known.configs {
		if c.Name == "" {
			return c.SourceErr()
		}
	}
	return nil
}
