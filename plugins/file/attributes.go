package file

import (
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// attributesOnly reports whether parameters declare a mode, owner or group but no content.
func attributesOnly(params map[string]string) bool {
	has := func(keys ...string) bool {
		return slices.ContainsFunc(keys, func(key string) bool {
			_, ok := params[key]
			return ok
		})
	}

	return params["ensure"] != "absent" && !has("content", "contentBase64") && has("mode", "owner", "group")
}

// attributes adds the fields of a file whose content is not managed.
func (l *observation) attributes() {
	w := l.want
	info, err := l.stat(w.link == host.Follow)

	field := func(name string, declared, observed any) {
		if host.IsMissing(err) {
			observed = nil
		} else if err != nil {
			observed = drift.UnknownFrom(err)
		}

		l.field(name, declared, observed)
	}

	field("type", "a regular file", info.Kind())

	if w.mode != nil {
		field("mode", octal(*w.mode), octal(info.Mode()))
	}
	if w.owner.named() {
		field("owner", w.owner.text, w.owner.observed(l.files, info.UID))
	}
	if w.group.named() {
		field("group", w.group.text, w.group.observed(l.files, info.GID))
	}

	l.predictRefusal(func() error {
		if err != nil || !info.Mode().IsRegular() {
			return fmt.Errorf("%s does not exist as a regular file: create it first, or set content", w.path)
		}

		a, err := w.attr(l.files, false)
		if err != nil {
			return err
		}

		return l.files.CanChattr(w.path, a)
	})
}

func (w desired) ensureAttributes(c handler.Call) (changed bool, err error) {
	l := observation{files: c.Files, want: w}
	l.attributes()

	if err := drift.Compare(l.declared, l.observed).Refusal(); err != nil {
		return false, err
	}

	a, err := w.attr(c.Files, false)
	if err != nil {
		return false, err
	}

	return c.Tree.Chattr(w.path, a)
}
