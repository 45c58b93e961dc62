package inventory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// A Preview shows what Restore would do. Its Effects field may hold secrets. The other fields are safe to print.
type Preview struct {
	// Actions are phrases such as "remove /etc/motd".
	Actions []string
	Texts   []drift.Texts
	Effects []drift.Effect
	// Loss says what pruning would destroy permanently. See handler.Preview.
	Loss string
}

// PreviewOf returns what Restore would change on the host to prune the objects in all. If an object
// would have to stay, PreviewOf also notes that in its Restoration.Kept.
func PreviewOf(ctx context.Context, all []*Restoration) (p Preview, err error) {
	if err := p.addEdits(all); err != nil {
		return p, err
	}

	for _, r := range all {
		if err := p.addLog(r); err != nil {
			return p, err
		}

		if err := p.addRevocation(ctx, r); err != nil {
			return p, err
		}
	}

	err = p.addHandler(ctx, all)

	return p, err
}

func (p *Preview) addEdits(all []*Restoration) error {
	r := all[0]

	for _, change := range editsOf(all...) {
		d, err := r.decide(change)
		if err != nil {
			return err
		}

		if file := change.Edit.Path; d.Acts() {
			p.addTexts(r, drift.Texts{Name: file, Observed: d.File.NowText, Declared: d.File.WantText})
			p.Effects = append(p.Effects, drift.Effect{
				Path:      file,
				Follow:    change.Edit.Editor != nil,
				Base:      d.File.NowText,
				Content:   d.File.WantText,
				Validator: r.Validator,
			})
		}
	}

	for _, e := range r.Edits {
		if e.Created {
			p.add("remove %s if it is empty", e.Path)
		}
	}

	return nil
}

func (p *Preview) addLog(r *Restoration) error {
	for _, record := range slices.Backward(r.records) {
		if record.File == nil {
			p.addCommand(r, record.Command)
			p.Effects = append(p.Effects, drift.Effect{Command: record.Command})

			continue
		}

		if _, isChosen := r.files[record.Path()]; isChosen {
			if err := p.addFile(r, record); err != nil {
				return err
			}
		}
	}

	return nil
}

// addRevocation must be called after addLog, because the revocation edits the restored files.
func (p *Preview) addRevocation(ctx context.Context, r *Restoration) error {
	if r.revoked == nil {
		return nil
	}

	effects, err := r.handler.(handler.Revoker).PreviewRevoke(ctx, r.request, r.revoked.Claim, r.revoked.Credentials)

	for _, e := range effects {
		isRemoved := slices.ContainsFunc(p.Effects, func(other drift.Effect) bool { return other.Path == e.Path && other.Absent })
		if !isRemoved {
			e.Base = nil
			p.Effects = append(p.Effects, e)
			p.add("remove the declared keys from %s", e.Path)
		}
	}

	return err
}

func (p *Preview) addFile(r *Restoration, record *host.UndoRecord) error {
	original := record.File
	file := string(original.Path)

	switch {
	case r.isNewDirectory(record):
		p.add("remove %s if it is empty", file)
		return nil
	case original.Absent:
		p.add("remove %s", file)
	case original.Link != nil:
		p.add("link %s to %s", file, original.Link)
	default:
		p.add("restore %s (%s %d:%d)", file, original.Mode, original.UID, original.GID)
	}

	p.Effects = append(p.Effects, drift.Effect{
		Path:   file,
		Absent: original.Absent,
		Link:   string(original.Link),
		Mode:   &original.Mode,
		UID:    &original.UID,
	})

	const maxShown = 100 // files, because an archive may have thousands
	if onlyMetadata(record) || len(p.Texts) >= maxShown {
		return nil
	}

	d, err := r.decide(r.files[file])
	texts := drift.Texts{Name: file, Observed: d.File.NowText, Declared: d.File.WantText}
	p.Effects[len(p.Effects)-1].Content = d.File.WantText

	if !original.Absent && original.Mode&0o004 == 0 {
		texts.Withheld = "not every user may read the original of " + file
	}
	if d.File.HasTexts() {
		p.addTexts(r, texts)
	}

	return err
}

func (p *Preview) addHandler(ctx context.Context, all []*Restoration) (err error) {
	states := statesOf(all)
	first := all[0]

	switch {
	case len(states) == 0 && !first.Ran:
		return nil
	case first.Successor != "":
		p.add("update its effect, which is still needed")
		return nil
	}

	request := first.request
	request.Params = first.Params

	var preview handler.Preview

	switch h := first.handler.(type) {
	case handler.Undoer:
		preview, err = h.PreviewUndo(ctx, request)
	case handler.Restorer:
		preview, err = h.PreviewPrune(ctx, request, states)
	}

	if err == nil && reflect.ValueOf(preview).IsZero() {
		p.addStates(all)
	}

	p.Loss = preview.Loss
	p.Effects = append(p.Effects, preview.AllEffects()...)
	p.addTexts(first, preview.Texts)

	for _, argv := range preview.Commands {
		p.addCommand(first, argv)
	}

	if kept, ok := errors.AsType[*handler.KeptError](err); ok {
		noteKept(all, kept)
		return nil
	}

	return err
}

func (p *Preview) addStates(all []*Restoration) {
	for _, r := range all {
		if r.Before.Absent() {
			p.add("remove %s unless it is in use", r.label)
		} else {
			p.add("restore %s", r.label)
		}
	}
}

func (p *Preview) add(format string, args ...any) {
	p.Actions = append(p.Actions, fmt.Sprintf(format, args...))
}

func (p *Preview) addCommand(r *Restoration, argv []string) {
	switch {
	case r.Live: // the script would mean nothing to an operator
		p.add("revert it in the running system")
	case r.isSensitive():
		p.add("run %s", argv[0])
	default:
		p.add("run %s", command.Cmd{Argv: argv})
	}
}

// addTexts adds the old and the new text of a file to the preview. It withholds them if they are sensitive, or if not
// every user of the host may read the file.
func (p *Preview) addTexts(r *Restoration, texts drift.Texts) {
	switch {
	case texts.Withheld != "":
		texts = drift.Texts{Withheld: texts.Withheld}
	case bytes.Equal(texts.Observed, texts.Declared):
		return
	case r.isSensitive():
		texts = drift.Texts{Withheld: texts.Name + " is sensitive"}
	case !isPublic(&r.store.tree.View, texts.Name):
		texts = drift.Texts{Withheld: "not every user may read " + texts.Name}
	}

	p.Texts = append(p.Texts, texts)
}

func (r *Restoration) isSensitive() bool { return r.Secret || r.request.HidesOutput() }

func isPublic(files *host.View, file string) bool {
	info, err := files.Stat(file)
	isReadable := host.IsMissing(err) || info.Mode()&0o004 != 0

	return isReadable && handler.CheckWorldSearchable(files, file) == nil
}
