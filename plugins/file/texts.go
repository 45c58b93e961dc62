package file

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Preview implements handler.Previewer. It returns the current and the declared content of the file for a diff, and the
// write as an effect.
func (Handler) Preview(_ context.Context, req handler.Request) (handler.Preview, error) {
	want, err := parse(req)
	if err != nil {
		return handler.Preview{}, err
	}

	effect := want.effect(req.Files)
	if !want.keepContent {
		effect.Content = []byte(want.content)
		effect.Validator = strings.Join(want.validate, " ")
	}

	return handler.Preview{Texts: fileTexts(req, want), Effects: []drift.Effect{effect}}, nil
}

func fileTexts(req handler.Request, want desired) drift.Texts {
	if want.keepContent {
		return drift.Texts{}
	}

	info, content, err := req.Files.Load(want.path, want.last() == host.Follow, maxText)
	shown := drift.Texts{Name: want.path}
	if !want.absent {
		shown.Declared = []byte(want.content)
	}
	if !host.IsMissing(err) {
		shown = texts(req.Files, want.path, info, content, shown.Declared, err)
	}

	declaredPrivate := want.mode != nil && *want.mode&0o004 == 0
	if shown.Name != "" && declaredPrivate {
		return drift.Texts{
			Withheld: fmt.Sprintf("not every user may read %s (declared mode %s)", want.path, octal(*want.mode)),
		}
	}

	return shown
}

// Preview implements handler.Previewer. It returns the whole file before and after the edit for a diff, and the edit as
// an effect.
func (read partHandler) Preview(_ context.Context, req handler.Request) (handler.Preview, error) {
	p, err := read(&params{req.Values()})
	if err != nil {
		return handler.Preview{}, err
	}

	return handler.Preview{Texts: partTexts(req, p), Effects: p.effects(req.Files)}, nil
}

func partTexts(req handler.Request, p filePart) drift.Texts {
	edit, err := p.load(req.Files)
	switch {
	case host.IsMissing(err): // the field says so, unless an earlier step may create the file
		return drift.Texts{}
	case err != nil:
		return drift.Texts{Withheld: err.Error()}
	case edit.same:
		return drift.Texts{}
	case edit.content == nil:
		return drift.Texts{Name: p.path, Declared: edit.next}
	}

	return texts(req.Files, p.path, edit.info, edit.content, edit.next, nil)
}

// texts returns the observed and the declared content of an existing file for a diff. It withholds both if the file is
// not world-readable, because such a file may contain secrets. The err argument is the error from reading the file.
func texts(files *host.View, name string, info host.Info, observed, declared []byte, err error) drift.Texts {
	switch {
	case err != nil:
		return drift.Texts{Withheld: err.Error()}
	case !info.Mode().IsRegular():
		err = fmt.Errorf("%s is %s", name, info.Kind())
	case observed == nil:
		err = fmt.Errorf("%s is larger than %d MiB", name, maxText>>20)
	case bytes.Equal(observed, declared):
		return drift.Texts{} // only its mode or owner differs
	case info.Mode()&0o004 == 0:
		err = fmt.Errorf("not every user may read %s (mode %s)", name, octal(info.Mode()))
	default:
		err = handler.CheckWorldSearchable(files, name)
	}

	if err != nil {
		return drift.Texts{Withheld: err.Error()}
	}

	return drift.Texts{Name: name, Observed: observed, Declared: declared}
}
