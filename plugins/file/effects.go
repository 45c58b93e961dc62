package file

import (
	"context"
	"io/fs"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// effect describes for a dry run what would happen to the path: whether it is created or removed, and which mode, owner
// and group it gets.
func (d desired) effect(files *host.View) drift.Effect {
	uid, _ := d.owner.id(files) // the owner may not exist yet
	gid, _ := d.group.id(files)

	return drift.Effect{Path: d.path, Follow: d.last() == host.Follow, Absent: d.absent, Mode: d.mode, UID: uid, GID: gid}
}

// Preview implements handler.Previewer. It returns the new symlink as an effect.
func (Link) Preview(_ context.Context, req handler.Request) (handler.Preview, error) {
	want, err := readLink(&params{req.Values()})
	if err != nil {
		return handler.Preview{}, err
	}

	return handler.Preview{Effects: []drift.Effect{{Path: want.path, Link: want.target}}}, nil
}

// Preview implements handler.Previewer. It returns an effect for the directory, and one for each file that a purge
// would remove.
func (d Directory) Preview(ctx context.Context, req handler.Request) (p handler.Preview, err error) {
	want, purge, err := readDirectory(&params{req.Values()})
	if err != nil {
		return p, err
	}

	p.Effects = append(p.Effects, want.effect(req.Files))

	if purge {
		strays, _ := d.unmanaged(ctx, req, want.path) // Observe reports the error
		for _, stray := range strays {
			p.Effects = append(p.Effects, drift.Effect{Path: stray.path, Absent: true})
		}
	}

	return p, nil
}

// Preview implements handler.Previewer. It returns an effect for each file whose mode or owner would change.
func (Permissions) Preview(ctx context.Context, req handler.Request) (p handler.Preview, err error) {
	want, err := readPermissions(&params{req.Values()})
	if err != nil {
		return p, err
	}

	found, _ := want.survey(ctx, req.Files) // Observe reports the error
	for _, c := range found.corrections {
		p.Effects = append(p.Effects, drift.Effect{Path: c.path, Mode: c.attr.Mode, UID: c.attr.UID, GID: c.attr.GID})
	}

	return p, nil
}

// Preview implements handler.Previewer. It returns the edit as an effect. It returns no text diff, because the fields
// from Observe show the change better.
func (Keys) Preview(_ context.Context, req handler.Request) (handler.Preview, error) {
	p, err := readKeys(&params{req.Values()})
	if err != nil {
		return handler.Preview{}, err
	}

	return handler.Preview{Effects: p.effects(req.Files)}, nil
}

// effects describes, for a dry run, the write that would change a line, word, block or key of a file. It returns nil if
// the file would not change or cannot be edited. A file that does not exist yet is treated as empty.
func (p filePart) effects(files *host.View) []drift.Effect {
	edit, err := p.load(files)
	if err != nil || edit.same {
		return nil
	}

	effect := drift.Effect{
		Path:      p.path,
		Follow:    true,
		Base:      append([]byte{}, edit.content...),
		Content:   append([]byte{}, edit.next...),
		Validator: strings.Join(p.validate, " "),
	}

	if edit.content == nil && p.sensitive {
		effect.Mode = new(fs.FileMode(0o600)) // see host.Attr.Private
	}

	return []drift.Effect{effect}
}
