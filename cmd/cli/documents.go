package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// instanceKind is the kind of a document with version 1 and without a kind: an
// appliance's spec.
const instanceKind = "Instance"

// document is a parsed input document, or the error that prevented parsing it.
type document struct {
	doc    plugin.Doc
	kind   string
	noKind bool
	err    error // unreadable or invalid
	code   int   // exit code for err
}

// is reports whether a document that was read has a kind.
func (d document) is(kind plugin.Kind) bool {
	if kind.APIVersion == "" {
		return kind.Name == d.kind
	}

	version := d.doc.Value.Get("apiVersion")

	return kind.Name == d.kind && version != nil && version.Text == kind.APIVersion
}

// readDocuments reads the arguments of -f in the order given, or returns when ctx is cancelled. An
// unreadable source becomes an entry with an error, so that the others are still processed.
func (a *app) readDocuments(ctx context.Context, names []string) ([]document, error) {
	return localfile.Await(ctx, func() ([]document, error) { return a.openAll(ctx, names) })
}

func (a *app) openAll(ctx context.Context, names []string) ([]document, error) {
	var docs []document
	for _, name := range names {
		found, err := a.open(ctx, name)
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		if err != nil {
			found = []document{unreadable(name, err)}
		}

		docs = append(docs, found...)
	}

	kinds := a.kinds()
	for i := range docs {
		d := &docs[i]
		if d.err == nil {
			if _, err := kinds.of(*d); err != nil {
				d.err = err
				d.code = report.ExitInvalid
			}
		}

		if d.noKind {
			d.err = fmt.Errorf("%w%s", d.err, kindHint(kinds.Names()))
		}
	}

	return docs, nil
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

// kindHint lists the valid kinds for a document without one.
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
func (a *app) open(ctx context.Context, name string) ([]document, error) {
	info, err := os.Stat(name)
	if err == nil && info.IsDir() && name != "-" {
		return a.openDirectory(ctx, name)
	}

	data, err := localfile.ReadInput(ctx, name, a.in)
	if err != nil {
		return nil, err
	}

	return split(localfile.InputName(name), data)
}

// openDirectory reads the files of a directory. An invalid file does not hide the
// others.
func (a *app) openDirectory(ctx context.Context, name string) ([]document, error) {
	files, err := listDirectory(name)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, errors.New("no documents (no *.yaml, *.yml or *.json)")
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
	})

	return slices.Concat(found...), ctx.Err()
}

// unreadable returns the entry for an unreadable source.
func unreadable(source string, err error) document {
	source = localfile.InputName(source)
	return document{doc: plugin.Doc{Source: apidoc.Printable(source)}, err: err, code: report.ExitUnreadable}
}

// documentKinds are the kinds that have documents. A data kind such as ConfigMap resolves
// to the kind that consumes it.
type documentKinds struct {
	*plugin.Registry[plugin.Kind]

	versioned []plugin.Kind // those that share their name with a data kind
}

// of returns the kind of a document.
func (k documentKinds) of(d document) (plugin.Kind, error) {
	if i := slices.IndexFunc(k.versioned, d.is); i >= 0 {
		return k.versioned[i], nil
	}

	return k.Lookup(d.kind)
}

// kinds panics on duplicate names.
func (a *app) kinds() documentKinds {
	kinds := documentKinds{Registry: plugin.NewRegistry[plugin.Kind]("kind")}

	for _, kind := range a.allKinds() {
		switch {
		case kind.Validate == nil:
		case kind.APIVersion != "":
			kinds.versioned = append(kinds.versioned, kind)
		default:
			kinds.Register(kind.Name, kind)

			for _, data := range kind.Data {
				kinds.Register(data, kind)
			}
		}
	}

	return kinds
}

// allKinds returns the kinds of all backends, also those without documents.
func (a *app) allKinds() []plugin.Kind {
	var kinds []plugin.Kind
	for _, backend := range a.backends() {
		kinds = append(kinds, backend.Kinds...)
	}

	return kinds
}

// newKindSettings allocates the settings struct of every kind and returns them both by
// kind name and as a list.
func (a *app) newKindSettings() (byKind map[string]any, all []any) {
	byKind = map[string]any{}
	for _, kind := range a.allKinds() {
		if kind.Settings != nil {
			byKind[kind.Name] = kind.Settings()
			all = append(all, byKind[kind.Name])
		}
	}

	return byKind, all
}

// batch holds the documents of one kind. indexes gives their positions in the input.
type batch struct {
	kind    plugin.Kind
	docs    []plugin.Doc
	indexes []int
}

// batches groups documents by kind, in order of first appearance.
func (a *app) batches(docs []document) []batch {
	kinds := a.kinds()
	var list []batch
	number := map[string]int{}

	for at, d := range docs {
		if d.err != nil {
			continue
		}

		kind, _ := kinds.of(d) // checked by readDocuments
		i, ok := number[kind.Name]
		if !ok {
			i = len(list)
			number[kind.Name] = i
			list = append(list, batch{kind: kind})
		}

		list[i].docs = append(list[i].docs, d.doc)
		list[i].indexes = append(list[i].indexes, at)
	}

	return list
}

// validate validates the documents of a batch. It returns one entry for each, nil if it is
// valid, or an error if ctx is cancelled.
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

// buildTargets converts the batch to targets and releases the parsed documents, which use
// several times the memory of their source. It returns early if ctx is cancelled.
func (b batch) buildTargets(ctx context.Context, env plugin.Env) ([]drift.Target, error) {
	return localfile.Await(ctx, func() ([]drift.Target, error) {
		targets, err := b.kind.Targets(ctx, env, b.docs)
		for i := range b.docs {
			b.docs[i].Value = nil
		}

		return targets, err
	})
}

// split splits a file into documents: YAML, several YAML documents, or JSON. If any
// part is invalid, it returns none, because the rest may be incomplete. Documents have
// a printable source; errors have none.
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

// detectKind returns a document with its kind. A mapping with version 1 and without a kind
// is an Instance.
func detectKind(v *apidoc.Value) document {
	if v.Kind != apidoc.Mapping {
		return document{err: fmt.Errorf("line %d: top level must be a mapping", v.Line), code: report.ExitUnreadable}
	}

	if kind := v.Get("kind"); kind != nil {
		if kind.Tag != "!!str" || kind.Text == "" {
			return document{err: fmt.Errorf("line %d: kind: must be a name", kind.Line), code: report.ExitInvalid}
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
