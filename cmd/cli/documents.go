package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// instanceKind is the kind of an appliance's instance spec. Such a document has no field kind, and is recognized by
// "version: 1".
const instanceKind = "Instance"

// document is a parsed input document, or the error that prevented parsing it.
type document struct {
	doc    plugin.Doc
	kind   string
	noKind bool
	err    error // why the document is unreadable or invalid
	code   int   // exit code for err
}

// is reports whether a parsed document is of the given kind. If the kind has an APIVersion, the document's apiVersion
// must match too.
func (d document) is(kind plugin.Kind) bool {
	if kind.APIVersion == "" {
		return kind.Name == d.kind
	}

	version := d.doc.Value.Get("apiVersion")

	return kind.Name == d.kind && version != nil && version.Text == kind.APIVersion
}

// A documentReader reads the files, directories and standard input that a command line names.
type documentReader struct {
	stdin io.Reader
	kinds documentKinds
}

func (a *app) documents() documentReader {
	return documentReader{stdin: a.in, kinds: a.catalog().kinds()}
}

// read reads the arguments of -f in the order given. It returns early if ctx is cancelled. An unreadable source becomes
// a document with an error, so that the other sources are still processed.
func (r documentReader) read(ctx context.Context, names []string) ([]document, error) {
	return localfile.Await(ctx, func() ([]document, error) { return r.openAll(ctx, names) })
}

func (r documentReader) openAll(ctx context.Context, names []string) ([]document, error) {
	var docs []document
	for _, name := range names {
		found, err := r.open(ctx, name)
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		if err != nil {
			found = []document{unreadable(name, err)}
		}

		docs = append(docs, found...)
	}

	r.checkKinds(docs)

	return docs, nil
}

// checkKinds gives each document of an unknown kind an error.
func (r documentReader) checkKinds(docs []document) {
	for i := range docs {
		d := &docs[i]
		if d.err == nil {
			if _, err := r.kinds.of(*d); err != nil {
				d.err = err
				d.code = report.ExitInvalid
			}
		}

		if d.noKind {
			d.err = fmt.Errorf("%w%s", d.err, kindHint(r.kinds.Names()))
		}
	}
}

// readErrors joins the errors of all documents that failed to load.
func readErrors(docs []document) error {
	var errs []error
	for _, d := range docs {
		if d.err != nil {
			errs = append(errs, report.Named(d.doc.Source, d.err))
		}
	}

	return errors.Join(errs...)
}

// kindHint returns a suffix for the error about a missing kind, which lists the valid kinds.
func kindHint(names []string) string {
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == instanceKind })
	text := ""
	if len(others) > 0 {
		text = " (" + strings.Join(others, ", ") + ")"
	}
	if len(others) < len(names) {
		text += "; an instance spec has no kind and starts with version: 1 (a number)"
	}

	return text
}

// open reads one argument of -f.
func (r documentReader) open(ctx context.Context, name string) ([]document, error) {
	absolute, err := filepath.Abs(name)
	if err != nil {
		return nil, err
	}

	info, err := os.Stat(name)

	isOnDisk := err == nil && name != "-"
	if isOnDisk && info.IsDir() {
		return r.openDirectory(ctx, name, absolute)
	}

	data, err := localfile.ReadInput(ctx, name, r.stdin)
	if err != nil {
		return nil, err
	}

	docs, err := split(localfile.InputName(name), data)
	if isOnDisk && info.Mode().IsRegular() {
		locate(docs, absolute, "")
	}

	return docs, err
}

// locate records in each of docs where it was read from: the directory that contains file, and the
// folder that the user named, if any.
func locate(docs []document, file, folder string) {
	for i := range docs {
		docs[i].doc.Dir = filepath.Dir(file)
		docs[i].doc.Folder = folder
	}
}

// openDirectory reads the document files of a directory and its subdirectories concurrently. A file that is unreadable
// or invalid becomes a document with an error, and the other files are still read.
func (r documentReader) openDirectory(ctx context.Context, name, absolute string) ([]document, error) {
	files, err := localfile.ListDocuments(name)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, errors.New("no documents found: the directory contains no *.yaml, *.yml or *.json files")
	}

	found := make([][]document, len(files))
	drift.Parallel(len(files), runtime.GOMAXPROCS(0), func(i int) {
		if ctx.Err() != nil {
			return
		}

		data, err := localfile.ReadEntry(ctx, files[i])
		if err == nil {
			found[i], err = split(files[i], data)
		}
		if err != nil {
			found[i] = []document{unreadable(files[i], err)}
		}

		relative, _ := filepath.Rel(name, files[i]) // cannot fail, because the file's path begins with name
		locate(found[i], filepath.Join(absolute, relative), absolute)
	})

	return slices.Concat(found...), ctx.Err()
}

// readSpec reads a file as an instance spec. It returns nil if the file does not exist.
func (r documentReader) readSpec(ctx context.Context, path string) ([]document, error) {
	if _, err := r.kinds.Lookup(instanceKind); err != nil {
		return nil, usagef("no documents specified: use -f")
	}

	data, err := localfile.ReadInput(ctx, path, r.stdin)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, fs.ErrNotExist) && !localfile.IsSymlink(path):
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return []document{unreadable(path, errors.New("the path is a dangling symlink"))}, nil
	case err != nil:
		return []document{unreadable(path, err)}, nil
	}

	docs, err := split(localfile.InputName(path), data)
	if err != nil {
		return []document{unreadable(path, err)}, nil
	}
	if len(docs) > 1 {
		return []document{unreadable(path, fmt.Errorf(
			"the file contains %d documents, but an instance spec must be a single document", len(docs)))}, nil
	}

	// The user has named this file as a spec, so treat it as one even if kind detection has failed.
	docs[0].kind = instanceKind
	docs[0].err = nil
	return docs, nil
}

// unreadable returns a document that only carries the error for an unreadable source.
func unreadable(source string, err error) document {
	source = localfile.InputName(source)
	return document{doc: plugin.Doc{Source: apidoc.Printable(source)}, err: err, code: report.ExitUnreadable}
}

// documentKinds finds the kind that handles a document. A document that only supplies data to others, such as a
// ConfigMap, resolves to the kind that uses the data.
type documentKinds struct {
	*plugin.Registry[plugin.Kind]

	versioned []plugin.Kind // kinds with an APIVersion, which share their name with a data kind
}

// of returns the kind of a document.
func (k documentKinds) of(d document) (plugin.Kind, error) {
	if i := slices.IndexFunc(k.versioned, d.is); i >= 0 {
		return k.versioned[i], nil
	}

	return k.Lookup(d.kind)
}

// batch holds the documents of one kind, and their positions in the input.
type batch struct {
	kind    plugin.Kind
	docs    []plugin.Doc
	indexes []int
}

// validate validates the documents of a batch. The returned list has one entry for each document, which is nil if the
// document is valid. The second result is an error if the validation itself failed, for example because ctx was
// cancelled.
func (b batch) validate(ctx context.Context, env plugin.Env) ([]error, error) {
	errs, err := localfile.Await(ctx, func() ([]error, error) {
		return b.kind.Validate(ctx, env, b.docs), ctx.Err()
	})
	if err == nil && len(errs) != len(b.docs) {
		err = fmt.Errorf("kind %s validated %d of %d documents (a bug in Keel; please report it)",
			b.kind.Name, len(errs), len(b.docs))
	}

	return errs, err
}

// buildTargets converts the documents in b to drift.Targets, which can be compared with the actual
// state. To save memory, it then drops the documents' parsed YAML. It returns early if ctx is
// cancelled.
func (b batch) buildTargets(ctx context.Context, env plugin.Env) ([]drift.Target, error) {
	return localfile.Await(ctx, func() ([]drift.Target, error) {
		targets, err := b.kind.Targets(ctx, env, b.docs)
		for i := range b.docs {
			b.docs[i].Value = nil
		}

		return targets, err
	})
}

// split parses a file, which contains JSON or one or more YAML documents. If any part of the file cannot be parsed,
// split returns no documents at all, because the rest may be incomplete. Each document gets a printable name for its
// source. An error does not name the source, so the caller must add it.
func split(source string, data []byte) ([]document, error) {
	source = apidoc.Printable(source)

	values, err := apidoc.Read(data)
	if err == nil && len(values) == 0 {
		err = errors.New("file is empty")
	}
	if err != nil {
		return nil, err
	}

	docs := make([]document, len(values))
	for i, v := range values {
		docs[i] = detectKind(v)
		docs[i].doc = plugin.Doc{Source: source, Value: v}
		if len(values) > 1 {
			docs[i].doc.Source = fmt.Sprintf("%s document %d", source, i+1)
		}
	}

	return docs, nil
}

// detectKind finds the kind of a parsed value. In the returned document, only the kind is set, or only the error if
// there is no valid kind. A mapping with "version: 1" and without a kind is an Instance.
func detectKind(v *apidoc.Value) document {
	if v.Kind != apidoc.Mapping {
		return document{err: fmt.Errorf("line %d: top level must be a mapping", v.Line), code: report.ExitUnreadable}
	}

	if kind := v.Get("kind"); kind != nil {
		if kind.Tag != "!!str" || kind.Text == "" {
			return document{err: fmt.Errorf(
				"line %d: kind: must be a name, such as NodeConfig", kind.Line), code: report.ExitInvalid}
		}
		return document{kind: kind.Text}
	}

	if version := v.Get("version"); version != nil {
		if number, _ := version.Scalar(); number == int64(1) {
			return document{kind: instanceKind}
		}
	}

	return document{err: fmt.Errorf("line %d: kind is missing", v.Line), code: report.ExitInvalid, noKind: true}
}
