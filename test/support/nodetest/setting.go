package nodetest

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// A Setting is a handler for tests. It manages a file with a value.
type Setting struct {
	Fail         *error        // returned by Ensure after it has changed something
	Observations *atomic.Int64 // number of Observe calls
	Calls        *atomic.Int64 // number of Ensure calls
	Hold         *func()       // called by Ensure before it changes anything
}

// NewSetting returns a Setting with zero counts.
func NewSetting() Setting {
	return Setting{
		Fail:         new(error),
		Observations: new(atomic.Int64),
		Calls:        new(atomic.Int64),
		Hold:         new(func()),
	}
}

// Name returns "setting".
func (Setting) Name() string { return "setting" }

// Validate implements handler.Handler.
func (Setting) Validate(params map[string]string) error {
	if path := params["path"]; !strings.HasPrefix(path, "/") && !strings.Contains(path, "{{") {
		return &handler.ParamError{Key: "path", Err: errors.New("must be absolute")}
	}
	return nil
}

// Ensure implements handler.Handler.
func (s Setting) Ensure(ctx context.Context, c handler.Call) (bool, error) {
	s.Calls.Add(1)

	if hold := *s.Hold; hold != nil {
		hold()
	}

	mode := fs.FileMode(0o644)
	content := strings.NewReader(c.Params["value"])

	changed, err := c.Tree.Put(ctx, c.Params["path"], content, host.Attr{Mode: &mode, Parents: 0o755})
	return changed, errors.Join(err, *s.Fail)
}

// Observe implements handler.Handler.
func (s Setting) Observe(_ context.Context, r handler.Request) (declared, observed drift.State, err error) {
	s.Observations.Add(1)
	path := drift.Path{"value"}
	declared = drift.State{{Path: path, Value: r.Params["value"]}}
	data, err := r.Files.Read(r.Params["path"], 1<<20)

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return declared, drift.State{{Path: path}}, nil
	case err != nil:
		return declared, drift.State{{Path: path, Value: drift.UnknownFrom(err)}}, nil
	}

	return declared, drift.State{{Path: path, Value: string(data)}}, nil
}

// Params implements handler.Describer.
func (Setting) Params() []handler.Param {
	return []handler.Param{{Name: "path"}, {Name: "value", Kind: "text"}}
}

// Describe implements handler.Describer.
func (Setting) Describe(params map[string]string) handler.Resource {
	return handler.Resource{Objects: []handler.Object{{ID: handler.Path(params["path"])}}, Lenient: true}
}

// writeOnly is a Setting that cannot observe.
type writeOnly struct{ Setting }

func (writeOnly) Name() string { return "write-only" }

func (w writeOnly) Ensure(ctx context.Context, root string, params map[string]string) (changed bool, err error) {
	tree, err := host.OpenTree(root)
	if err != nil {
		return false, err
	}

	changed, err = w.Setting.Ensure(ctx, handler.Call{Request: handler.Request{Params: params}, Tree: tree})
	return changed, errors.Join(err, tree.Close())
}

// Handlers returns a registry with s, and with "write-only", a variant that cannot observe.
func Handlers(s Setting) *plugin.Registry[handler.Handler] {
	r := plugin.NewRegistry[handler.Handler]("handler")
	r.Register("setting", s)
	r.Register("write-only", handler.Adapt(writeOnly{s}))

	return r
}

// Doc returns a NodeConfig of type setting.
func Doc(name, value string) string {
	return "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: " + name + "}\n" +
		"spec: {type: setting, params: {path: /etc/" + name + ", value: " + value + "}}\n"
}
