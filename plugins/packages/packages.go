// Package packages manages packages with the package manager of the machine: whether one is
// installed, at which version, and whether it is held.
package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// Handler manages one or several packages. It keeps no state between calls.
type Handler struct {
	managers *plugin.Registry[Manager]
	now      func() time.Time
}

// New returns the handler for the package managers of a registry.
func New(managers *plugin.Registry[Manager]) Handler {
	return Handler{managers: managers, now: time.Now} //nolint:forbidigo // tests set another clock
}

// Name is "package".
func (Handler) Name() string { return "package" }

// Params describes what the handler takes.
func (Handler) Params() []handler.Param {
	return []handler.Param{
		{
			Name: "name",
			Kind: "string",
			Help: `The package name. Groups, virtual packages and files are not supported.`,
		},
		{
			Name: "names",
			Kind: "list",
			Help: `Instead of name: packages to change in one transaction, as in "kubelet kubeadm cri-tools=1.33.*". version applies to those without their own.`,
		},
		{
			Name: "version",
			Kind: "string",
			Help: `The version as the package manager writes it, with its release. "*" stands for any text, as in "5.2.*". A newer one is downgraded. If omitted, any version will do.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent|latest",
			Default: "present",
			Help:    `Whether the package is installed. With latest it is also upgraded, and lists older than an hour are refreshed.`,
		},
		{
			Name: "hold",
			Kind: "bool",
			Help: `Whether the package is held back from upgrades by others. If omitted, a package that is held stays so and is never changed.`,
		},
		{
			Name:   "manager",
			Policy: true,
			Kind:   "string",
			Help:   `The package manager by name, as in "apt". If omitted, the ID in os-release decides.`,
		},
		{
			Name:    "lockTimeout",
			Policy:  true,
			Kind:    "duration",
			Default: defaultLockTimeout,
			Help:    `How long to retry while another program has locked the package manager.`,
		},
	}
}

// Describe returns each package.
func (Handler) Describe(params map[string]string) handler.Resource {
	r := handler.Resource{Lenient: true, ConfigDirs: []string{"/etc/apt"}}
	if params["ensure"] == "latest" {
		r.Floating = "ensure"
	}

	add := func(name string, own map[string]string) {
		r.Objects = append(r.Objects, handler.Object{
			ID:            handler.Claim{Kind: handler.KindPackage, Name: name},
			Params:        own,
			Absent:        params["ensure"] == "absent",
			PruneTogether: true,
			Rewrites:      rewrittenBy(name),
		})
	}

	names := params["names"]
	if names == "" || strings.Contains(names, "{{") {
		add(cmp.Or(names, params["name"]), params)
		return r
	}

	for _, word := range handler.List(names) {
		name, version, _ := strings.Cut(word, "=")
		own := map[string]string{"name": name, "version": cmp.Or(version, params["version"])}

		add(name, handler.Replace(params, own, "names", "version"))
	}

	return r
}

// Validate reports all missing or invalid parameters.
func (h Handler) Validate(params map[string]string) error {
	_, err := h.read(&handler.Values{Params: params, Raw: true})
	return err
}

// client is the package manager of a machine, and what is wanted of it.
type client struct {
	Handler
	Manager
	want desired
}

// client reads the parameters and finds the package manager.
func (h Handler) client(ctx context.Context, req handler.Request) (c client, err error) {
	c.Handler = h

	c.want, err = h.read(req.Values())
	if err != nil {
		return c, err
	}
	if req.Sensitive {
		return c, errors.New("name: the name and version of a package appear in the process list: do not take them from a Secret or mark them sensitive")
	}
	if err := ctx.Err(); err != nil {
		return c, err
	}

	c.Manager, err = h.manager(req, c.want.manager)
	if err != nil && c.want.manager == "" && !errors.Is(err, errNoManager) {
		return c, fmt.Errorf("%w; or name it with the parameter manager", err)
	}

	return c, err
}

// observe queries the packages. With ensure: latest, a stale index makes it unknown.
func (c client) observe(ctx context.Context, req handler.Request) (found []packageState, err error) {
	runner := retryingRunner{client: c, files: req.Files, next: req.Query}

	err = req.CheckIdle(ctx, unit)
	if errors.As(err, new(*command.RunningError)) {
		err = runner.wait(runner.busy(err, nil), unitPause)
	}
	if err != nil {
		return nil, err
	}

	req.Query = runner
	if len(c.want.packages) > 1 {
		req.Query = command.NewCache(runner) // one listing serves all
	}

	for _, pkg := range c.want.packages {
		f, err := c.observeOne(ctx, req, pkg)
		if err != nil {
			return nil, err
		}

		found = append(found, f)
	}

	return found, nil
}

func (c client) observeOne(ctx context.Context, req handler.Request, pkg pin) (state packageState, err error) {
	state.want = c.want
	state.pin = pkg

	state.State, err = c.Installed(ctx, req, state.pin.name)
	if err != nil {
		return state, err
	}

	if i := slices.IndexFunc(state.Also, state.pin.accepts); i >= 0 && !state.pin.accepts(state.Version) {
		state.Version = state.Also[i]
	}

	if !state.want.latest {
		return state, nil
	}

	state.stale, err = c.stale(req.Files)
	if err != nil || state.stale {
		return state, err
	}

	newer, err := c.Newer(ctx, req)
	state.newer = newer[state.pin.name]
	return state, err
}

// Observe returns the field "version", which is nil if the package is not installed, and
// "hold" if it is declared. With latest, "lists" reports whether they are too old to know
// the latest version. With names, the fields are below each package.
func (h Handler) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	c, err := h.client(ctx, req)
	if err != nil {
		return nil, nil, err
	}

	found, err := c.observe(ctx, req)
	if err != nil {
		return nil, nil, err
	}

	for _, f := range found {
		want, got := f.states()
		if _, several := req.Params["names"]; several {
			want = handler.Below(f.pin.name, want)
			got = handler.Below(f.pin.name, got)
		}

		declared = append(declared, want...)
		observed = append(observed, got...)
	}

	return declared, observed, nil
}

func (s packageState) states() (declared, observed drift.State) {
	field := func(name string, want, is any) {
		declared = append(declared, drift.Field{Path: drift.Path{name}, Value: want})
		observed = append(observed, drift.Field{Path: drift.Path{name}, Value: is})
	}

	field("version", s.declared(), s.observed())

	if s.Present && !s.met() && !s.want.absent {
		declared[0].Display = s.declared() // so that the plan shows both versions
	}
	if s.want.hold != nil {
		field("hold", *s.want.hold, s.Present && s.Held)
	}
	if s.want.latest {
		lists := "fresh"
		if s.stale {
			lists = "stale"
		}

		field("lists", "fresh", lists)
	}

	return declared, observed
}

// packageState is the state of a package, and what is wanted of it.
type packageState struct {
	State
	want  desired
	pin   pin
	newer string // with latest: a newer version in the lists
	stale bool   // with latest: the lists are too old to know
}

// met reports whether the package is as wanted, apart from hold.
func (s packageState) met() bool {
	if s.want.absent {
		return !s.Present
	}

	return s.Present && s.Broken == "" && s.newer == "" && s.pin.accepts(s.Version)
}

func (s packageState) observed() any {
	if !s.Present {
		return nil
	}
	return s.String()
}

// declared returns what should be observed. Of several versions that match it is the
// installed one.
func (s packageState) declared() any {
	switch {
	case s.met():
		return s.observed()
	case s.want.absent:
		return nil
	case s.pin.version != "":
		return s.pin.version
	case s.newer != "":
		return s.newer
	case s.Present:
		return s.Version // without what is broken
	case s.want.latest:
		return "latest"
	}

	return "any"
}
