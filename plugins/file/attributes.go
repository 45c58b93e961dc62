package file

import (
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

// attributes records the declared and the actual type, mode, owner and group of a file whose
// content Keel does not manage.
func (o *observation) attributes() {
	want := o.want
	info, err := o.stat(want.link == host.Follow)

	field := func(name string, declared, observed any) {
		if host.IsMissing(err) {
			observed = nil
		} else if err != nil {
			observed = drift.UnknownFrom(err)
		}

		o.field(name, declared, observed)
	}

	field("type", "a regular file", info.Kind())

	if want.mode != nil {
		field("mode", octal(*want.mode), octal(info.Mode()))
	}
	if want.owner.named() {
		field("owner", want.owner.text, want.owner.observed(o.files, info.UID))
	}
	if want.group.named() {
		field("group", want.group.text, want.group.observed(o.files, info.GID))
	}

	o.predictRefusal(func() error {
		if err != nil || !info.Mode().IsRegular() {
			return missingError(want.path + " does not exist as a regular file: create it first, or set content")
		}

		attr, err := want.attr(o.files, false)
		if err != nil {
			return err
		}

		return o.files.CanChattr(want.path, attr)
	})
}

func (d desired) ensureAttributes(c handler.Call) (changed bool, err error) {
	seen := observation{files: c.Files, want: d}
	seen.attributes()

	if err := drift.Compare(seen.declared, seen.observed).Refusal(); err != nil {
		return false, err
	}

	attr, err := d.attr(c.Files, false)
	if err != nil {
		return false, err
	}

	return c.Tree.Chattr(d.path, attr)
}
