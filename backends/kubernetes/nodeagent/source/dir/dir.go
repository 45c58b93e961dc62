// Package dir reads NodeConfigs, ConfigMaps and Secrets from a directory. Its Source is the source.Source of keel
// node-agent --source=dir.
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
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/facts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	// settleDelay is how old a file must be before its mtime is trusted. Timestamps can
	// have a resolution of two seconds, so two writes may share one.
	settleDelay = 3 * time.Second
	// startupTimeout limits how long the first sync waits for recently written files to settle. It waits because a
	// NodeConfig in such a file may win a conflict with a NodeConfig that is already loaded.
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
		return nil, &report.ExitError{
			Code: report.ExitUnreadable,
			Err:  fmt.Errorf("config-dir %s: %w", o.Dir, localfile.Cause(err)),
		}
	}

	if _, _, err := nodeconfig.CollectFacts(ctx, nil, o.FactsFile); err != nil {
		return nil, err
	}

	return &Source{Options: o, handlers: env.Handlers, now: env.Now, log: env.Log}, nil
}

// Source polls a directory for the files that localfile.ListDocuments finds, and for the content files that they name.
// If a file becomes unreadable, its last valid content stays in use. Source is not safe for concurrent use.
type Source struct {
	Options
	handlers    *plugin.Registry[handler.Handler]
	now         func() time.Time
	log         *slog.Logger
	files       map[string]*file // by path
	started     time.Time        // first scan
	round       int              // number of scans
	dataVersion int              // incremented when any ConfigMap or Secret changes
	// The state as of the last call to Changes.
	current    map[string]*nodeconfig.Document
	data       nodeconfig.Dataset
	indexed    int
	readErr    error    // set while data may be missing documents
	scanErr    error    // from the last scan
	overridden []string // facts of FactsFile that the host contradicts
	watched    []string // keys of referenced data
}

// file is the cached state of one file.
type file struct {
	path      string
	round     int // last scan that found it
	info      fs.FileInfo
	since     time.Time // when info was first seen
	fresh     bool      // too recent to trust the mtime, so it is read again
	read      bool
	err       error                      // set if the whole file is unreadable
	documents []*nodeconfig.Document     // in file order
	data      []*nodeconfig.DataDocument // in file order

	// contents maps the path of each content file that the documents name to its state at the last scan. The state is
	// nil if the file was missing, or has not been scanned yet.
	contents map[string]fs.FileInfo
}

// Changes scans the directory. Unless Eager is set, a file is read only after it has been
// stable for settleDelay, because a half-written YAML document may still be valid.
func (s *Source) Changes(ctx context.Context) (c source.Changes, err error) {
	changed, err := s.scan(ctx, s.Eager)

	isNews := nodeconfig.ErrorText(err) != nodeconfig.ErrorText(s.scanErr)
	if ctx.Err() == nil && isNews {
		if err != nil {
			s.log.Error("cannot read directory; keeping the last valid content of every file", "err", err)
		} else {
			s.log.Info("directory is readable again", "config-dir", s.Dir)
		}
	}

	s.scanErr = err
	if changed {
		c = s.compare()
		c.Facts = true // the new documents may depend on labels or variables that arrived with them
	}

	c.Partial = s.startingUp()
	return c, err
}

// startingUp reports whether the agent has just started and a file is still too new to be
// read.
func (s *Source) startingUp() bool {
	since := s.now().Sub(s.started)
	return since >= 0 && since < startupTimeout && errors.Is(s.unloadedErr(), source.ErrNotSynced)
}

// compare returns the NodeConfigs that were added, edited or deleted since the previous call, and
// the ConfigMaps and Secrets that may have changed. It uses the cached files, and does not read the
// directory.
func (s *Source) compare() (c source.Changes) {
	before := s.current
	s.current = map[string]*nodeconfig.Document{}
	for _, config := range s.documents() {
		if config.Name == "" || s.current[config.Name] != nil {
			continue
		}

		s.current[config.Name] = config

		if config != before[config.Name] {
			c.Updated = append(c.Updated, config)
		}
	}

	for name := range before {
		if s.current[name] == nil {
			c.Deleted = append(c.Deleted, name)
		}
	}

	if s.dataVersion != s.indexed || s.data == nil {
		keys := nodeconfig.Dataset{}
		maps.Copy(keys, s.data)
		s.data = s.index()
		s.indexed = s.dataVersion
		maps.Copy(keys, s.data)
		c.Data = slices.Collect(maps.Keys(keys))
	}

	unreadable := s.unloadedErr()
	if nodeconfig.ErrorText(unreadable) != nodeconfig.ErrorText(s.readErr) {
		s.readErr = unreadable
		c.Data = append(c.Data, s.watched...)
	}

	return c
}

// unloadedErr returns an error if some file has never been loaded. The error wraps source.ErrNotSynced if a file is
// still too new to be read, and otherwise the error of an unreadable file.
func (s *Source) unloadedErr() (err error) {
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		cached := s.files[name]
		switch {
		case len(cached.documents)+len(cached.data) > 0:
			continue
		case cached.err == nil:
			return fmt.Errorf("%s: %w", cached.path, source.ErrNotSynced)
		case err == nil:
			err = fmt.Errorf("%s: %w", cached.path, cached.err)
		}
	}

	return err
}

// dirEntry is a document file found by list.
type dirEntry struct {
	path string
	info fs.FileInfo
	err  error // from stat
}

// list returns the document files in dir. It returns when ctx is cancelled, even if a network file system hangs.
func list(ctx context.Context, dir string) ([]dirEntry, error) {
	return localfile.Await(ctx, func() (files []dirEntry, err error) {
		paths, err := localfile.ListDocuments(dir)
		for _, path := range paths {
			file := dirEntry{path: path}
			file.info, file.err = os.Stat(file.path)
			if file.err != nil {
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
func (s *Source) scan(ctx context.Context, eager bool) (changed bool, err error) {
	files, err := list(ctx, s.Dir)
	if err != nil {
		return false, fmt.Errorf("read directory %s: %w", s.Dir, localfile.Cause(err))
	}

	if s.files == nil {
		s.started = s.now()
		s.files = map[string]*file{}
	}

	s.round++
	for _, found := range files {
		cached := s.files[found.path]
		if cached == nil {
			cached = &file{path: found.path}
			s.files[found.path] = cached
		}

		cached.round = s.round
		if s.read(ctx, cached, found, eager) {
			changed = true
		}
		if ctx.Err() != nil {
			return false, ctx.Err() // do not treat the remaining files as deleted
		}
	}

	for name, cached := range s.files {
		if cached.round != s.round {
			delete(s.files, name)
			changed = true

			if len(cached.data) > 0 {
				s.dataVersion++
			}
		}
	}

	return changed, nil
}

// read reads and parses a file, unless the cached content is current or the file may still be being written. It reports
// whether the content changed.
func (s *Source) read(ctx context.Context, cached *file, found dirEntry, eager bool) (changed bool) {
	info := found.info
	if info == nil {
		cached.info = nil
		return found.err != nil && s.markUnreadable(cached, localfile.Cause(found.err))
	}

	now := s.now()
	modified, hasNewContent := cached.scanContents(ctx, info.ModTime())

	if cached.info == nil || !sameFile(cached.info, info) || hasNewContent {
		cached.info = info
		cached.since = now
		cached.read = false
		cached.fresh = now.Sub(modified) < settleDelay
	}

	recent := now.Sub(cached.since) < settleDelay && now.Sub(modified) < settleDelay

	switch {
	case cached.read && !cached.fresh:
		return false
	case !cached.read && !eager && recent:
		return false // it may still be being written
	}

	data, err := localfile.ReadEntry(ctx, cached.path)

	if ctx.Err() != nil {
		return false
	}

	if err != nil {
		cached.info = nil
		return s.markUnreadable(cached, err)
	}

	cached.read = true
	cached.fresh = cached.fresh && now.Sub(cached.since) < settleDelay
	return s.parse(ctx, cached, data)
}

// scanContents checks for changes in the files that this file's NodeConfigs include through
// contentFile or templateFile. It returns the latest of their modification times and modified, and
// whether any of them has changed since the last call.
func (cached *file) scanContents(ctx context.Context, modified time.Time) (newest time.Time, changed bool) {
	for path, before := range cached.contents {
		info, _ := localfile.Await(ctx, func() (fs.FileInfo, error) { return os.Stat(path) }) // parse reports the error
		if info != nil && info.ModTime().After(modified) {
			modified = info.ModTime()
		}

		changed = changed || !sameFile(before, info)
		cached.contents[path] = info
	}

	return modified, changed
}

// sameFile reports whether a file looks unchanged. A nil argument stands for a missing file.
func sameFile(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}

	return os.SameFile(a, b) &&
		a.Size() == b.Size() &&
		a.ModTime().Equal(b.ModTime()) &&
		a.Mode() == b.Mode() &&
		host.ChangeTime(a).Equal(host.ChangeTime(b))
}

// markUnreadable records and logs that a whole file is unreadable. The last valid documents of the file stay in use. It
// returns false if the same error was already recorded.
func (s *Source) markUnreadable(cached *file, err error) (changed bool) {
	if cached.err != nil && cached.err.Error() == err.Error() {
		return false
	}

	cached.err = err
	kept := 0
	for _, d := range cached.data {
		if d.Valid {
			kept++
		}
	}

	for i, c := range cached.documents {
		if last := c.Effective(); last != nil {
			kept++
			cached.documents[i] = last.WithError(err)
		}
	}

	if kept == 0 {
		s.log.Error("cannot read file; nothing in it is managed until it is fixed", "file", cached.path, "err", err)
	} else {
		s.log.Error("cannot read file; keeping its last valid content", "file", cached.path, "err", err, "kept", kept)
	}

	return true
}

// parse replaces the cached documents of a file with the documents parsed from its new content, and reports whether
// they changed.
func (s *Source) parse(ctx context.Context, cached *file, data []byte) (changed bool) {
	docs, err := v1alpha1.Parse(data)
	if err == nil && len(docs) == 0 {
		err = errors.New("the file contains no documents; delete the file to stop managing its NodeConfigs")
	}
	if err != nil {
		return s.markUnreadable(cached, err)
	}

	e := edit{directory: s, cached: cached, names: map[string]bool{}, changed: cached.err != nil}
	contents := map[string]fs.FileInfo{}

	for i, doc := range docs {
		for _, path := range nodeconfig.ReadContentFiles(ctx, &doc, filepath.Dir(cached.path)) {
			contents[path] = cached.contents[path]
		}

		if ctx.Err() != nil {
			return false
		}

		origin := cached.source(i, len(docs))
		if doc.Data != nil {
			e.addData(origin, doc)
		} else {
			e.addDocument(origin, doc)
		}
	}

	cached.contents = contents

	return e.commit()
}

// same reports whether two documents have equal content.
func same(a, b *nodeconfig.Document) bool {
	return a.Name == b.Name &&
		a.Digest == b.Digest &&
		a.Generation == b.Generation &&
		a.Created.Equal(b.Created) &&
		a.Source == b.Source &&
		nodeconfig.ErrorText(a.Err) == nodeconfig.ErrorText(b.Err)
}

// source returns the name of a document for messages, given its index and the number of documents in the file. The name
// is the file's path, with the document's number if the file has several.
func (cached *file) source(i, of int) string {
	if of > 1 {
		return fmt.Sprintf("%s document %d", cached.path, i+1)
	}
	return cached.path
}

// documents returns the NodeConfigs of all files, ordered by file name. Duplicates are
// marked invalid.
func (s *Source) documents() []*nodeconfig.Document {
	var documents []*nodeconfig.Document
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		documents = append(documents, s.files[name].documents...)
	}

	nodeconfig.MarkDuplicates(documents)
	return documents
}

// index returns the ConfigMaps and Secrets of all files.
func (s *Source) index() nodeconfig.Dataset {
	var data []*nodeconfig.DataDocument
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		data = append(data, s.files[name].data...)
	}

	return nodeconfig.Index(data)
}

// Notify returns nil, because the directory is polled.
func (*Source) Notify() <-chan struct{} { return nil }

// Facts combines the facts of the host with those in the facts file.
func (s *Source) Facts(ctx context.Context, files *host.View) (facts.Facts, error) {
	collected, overridden, err := nodeconfig.CollectFacts(ctx, files, s.FactsFile)
	if err == nil && !slices.Equal(overridden, s.overridden) {
		s.overridden = overridden
		nodeconfig.WarnOverridden(s.log, overridden, s.FactsFile)
	}

	return collected, err
}

// Data returns a ConfigMap or Secret, or nil if no file contains it.
func (s *Source) Data(key string) (*v1alpha1.Data, error) {
	return s.data.FindIn(key, s.readErr)
}

// WatchData records which keys are referenced.
func (s *Source) WatchData(keys []string) { s.watched = keys }

// Errors returns the errors that cannot be attributed to a named NodeConfig.
func (s *Source) Errors() (unreadable, invalid []error) {
	for _, name := range slices.Sorted(maps.Keys(s.files)) {
		cached := s.files[name]
		if cached.err != nil {
			unreadable = append(unreadable, fmt.Errorf("%s: %w", cached.path, cached.err))
		}

		for _, c := range cached.documents {
			if c.Name == "" {
				invalid = append(invalid, c.SourceErr())
			}
		}

		for _, d := range cached.data {
			if d.Err != nil {
				invalid = append(invalid, d.SourceErr())
			}
		}
	}

	return unreadable, invalid
}

// Incomplete returns an error if any file or document could not be loaded.
func (s *Source) Incomplete() (why error) {
	first := ""
	for name, cached := range s.files {
		err := cached.incomplete()
		if err != nil && (why == nil || name < first) {
			first = name
			why = err
		}
	}

	return why
}

func (cached *file) incomplete() error {
	switch {
	case cached.err != nil:
		return fmt.Errorf("%s: %w", cached.path, cached.err)
	case !cached.read:
		return fmt.Errorf("%s: %w", cached.path, source.ErrNotSynced)
	}

	for _, c := range cached.documents {
		if c.Name == "" {
			return c.SourceErr()
		}
	}

	return nil
}
