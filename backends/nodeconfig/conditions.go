package nodeconfig

import (
	"context"
	"errors"
	"path"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

// conditionTimeout bounds a query of the package manager while a template is rendered.
const conditionTimeout = 30 * time.Second

// conditions implements template.Host. It answers the questions that templates ask about the host, such as hasFile.
type conditions struct{ applier *Applier }

// HasFile implements template.Host.
func (c conditions) HasFile(name string) (bool, error) {
	if !path.IsAbs(name) {
		return false, errors.New("the path must be absolute")
	}

	return c.hasAny(name)
}

func (c conditions) hasAny(names ...string) (bool, error) {
	for _, name := range names {
		if _, err := c.applier.Tree.Stat(name); !host.IsMissing(err) {
			return err == nil, err
		}
	}

	return false, nil
}

// HasUnit implements template.Host. It looks for the unit's file, so that it works on an offline root too.
func (c conditions) HasUnit(name string) (bool, error) {
	if err := v1alpha1.CheckUnit(name); err != nil {
		return false, errors.New("the argument is not the name of a unit")
	}

	files := []string{"/etc/rc.d/" + rcd.Name(name), "/usr/local/etc/rc.d/" + rcd.Name(name), "/etc/init.d/" + rcd.Name(name)}

	for _, dir := range []string{"/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib"} {
		files = append(files, dir+"/systemd/system/"+systemd.FullName(name))
	}

	return c.hasAny(append(files, "/run/systemd/generator/"+systemd.FullName(name))...)
}

// HasPackage implements template.Host.
func (c conditions) HasPackage(name string) (bool, error) {
	absent, err := c.holds("package", map[string]string{"name": name, "ensure": "absent"})
	return !absent, err
}

// HasSetting implements template.Host.
func (c conditions) HasSetting(file, setting string) (bool, error) {
	return c.holds("keys", map[string]string{"path": file, "set": setting, "create": "true"})
}

// holds reports whether the host already matches a resource with the given handler and parameters.
func (c conditions) holds(handlerName string, params map[string]string) (bool, error) {
	h, err := c.applier.env.Handlers.Lookup(handlerName)
	if err != nil {
		return false, err
	}

	//nolint:forbidigo // rendering has no context, and must not fail halfway because of a shutdown
	ctx, cancel := context.WithTimeout(context.Background(), conditionTimeout)
	defer cancel()

	result := drift.Check(ctx, c.applier.Handlers.Target(handler.Spec{Handler: h, Params: params}))

	return result.Before.InSync(), result.Err
}
