// Package packages implements the package handler, which manages whether a package is installed, at which version, and
// whether it is held.
//
// [Handler] compares the declared state with the machine and decides what to change. A [Manager] describes one package
// manager, such as apt or dnf, and its [Tool] runs the commands and parses their output. Package dpkg makes the
// transactions of apt reversible.
//
// Package plugins/all registers the handler and the managers, and package nodeconfig calls the handler for the
// resources of a NodeConfig. The directory handler calls [Handler.Unowned] before it purges files.
package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// Handler manages one or several packages, or installs the pending updates. Between calls, it keeps only the answers of
// the mirrors to a preview.
type Handler struct {
	handler.AlwaysReversible // unless Obstacle finds a reason

	managers  *plugin.Registry[Manager]
	now       func() time.Time
	forecasts *sync.Map // from forecastKey to forecast
}

// New returns a handler that uses the package managers in the registry.
func New(managers *plugin.Registry[Manager]) Handler {
	return Handler{managers: managers, now: time.Now, forecasts: new(sync.Map)} //nolint:forbidigo // tests set another clock
}

// Name returns "package".
func (Handler) Name() string { return "package" }

// Params lists the parameters.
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
			Help: `Instead of name: packages to change in one transaction, as in "kubelet kubeadm cri-tools=1.33.*". The parameter version applies to the packages that are listed without a version.`,
		},
		{
			Name: "version",
			Kind: "string",
			Help: `The version as the package manager writes it, with its release. "*" stands for any text, as in "5.2.*". If a newer version is installed, the package is downgraded. If omitted, any version is accepted.`,
		},
		{
			Name:    "ensure",
			Kind:    "enum:present|absent|latest",
			Default: "present",
			Help:    `Whether the package is installed. With latest, the package is also upgraded, and package lists older than an hour are refreshed.`,
		},
		{
			Name: "hold",
			Kind: "bool",
			Help: `Whether the package is held, so that other programs do not upgrade it. If omitted, Keel keeps an existing hold and never changes a held package.`,
		},
		{
			Name: "upgrade",
			Kind: "string",
			Help: `With apt: any text, such as "2027-01". A host installs its pending updates once for each text. With name or names, only those packages and what they need are upgraded.`,
		},
		{
			Name:    "security",
			Kind:    "bool",
			Default: "false",
			Help:    `With upgrade: whether to install only security updates, and what they need.`,
		},
		{
			Name: "exclude",
			Kind: "list",
			Help: `With upgrade: packages to leave as they are. "*" stands for any text, as in "postgresql-*", and NAME=VERSION leaves out one version.`,
		},
		{
			Name: "newSeries",
			Kind: "list",
			Help: `With upgrade: packages that may change their series, as in "chromium*". Keel installs those last, and does not roll them back.`,
		},
		{
			Name:   "noRestart",
			Policy: true,
			Kind:   "list",
			Help:   `With upgrade: further services that Keel must not restart when they use replaced files. "*" stands for any text, as in "postgresql@*".`,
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
		{
			Name:    "timeout",
			Policy:  true,
			Kind:    "duration",
			Default: defaultTimeout,
			Help:    `How long one run of the package manager may take. Keel then stops the run, for example if a package's script hangs.`,
		},
	}
}

// Describe returns one object for each package.
func (Handler) Describe(params map[string]string) handler.Resource {
	r := handler.Resource{Lenient: true, ConfigDirs: []string{"/etc/apt"}}
	if _, upgrades := params["upgrade"]; upgrades {
		r.Step = "install the pending updates"
		return r // an upgrade claims no package, and leaves nothing to prune
	}

	if params["ensure"] == "latest" {
		r.Floating = "ensure"
	}

	add := func(name string, own map[string]string) {
		r.Objects = append(r.Objects, handler.Object{
			ID:            handler.Claim{Kind: handler.KindPackage, Name: name},
			Params:        own,
			Absent:        params["ensure"] == "absent",
			PruneTogether: true,
			Pin:           own["version"],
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

// A client combines the machine's package manager with the declared state of one resource.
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
		return c, fmt.Errorf("%w; or name the package manager with the parameter manager", err)
	}

	if err == nil && c.want.upgrade != nil && !c.isApt() {
		return c, errUpgradeNeedsApt
	}

	return c, err
}

// observe queries the state of each declared package. With "ensure: latest", it also looks for newer versions, unless
// the package lists are too old. In that case the result says that the lists need a refresh.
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
		req.Query = command.NewCache(runner) // all packages share one listing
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

// Observe returns the field "version", whose observed value is nil if the package is not installed. It also returns the
// field "hold" if that is declared. With "ensure: latest", the field "lists" says whether the package lists are too old
// to know the latest version. If the parameter "names" is used, the fields are nested below the name of each package.
func (h Handler) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	c, err := h.client(ctx, req)
	if err != nil {
		return nil, nil, err
	}

	if c.want.upgrade != nil {
		return c.observeUpgrade(ctx, req)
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

// packageState combines the observed and the declared state of one package.
type packageState struct {
	State
	want  desired
	pin   pin
	newer string // with ensure: latest, a newer version that the lists offer
	stale bool   // with ensure: latest, the lists are too old to know the latest version
}

// met reports whether the package is in its declared state. It ignores the hold.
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

// declared returns the package version that drift reports show as wanted. If the installed version
// is acceptable, it returns that version, so that a pattern such as "5.2.*" does not show as drift.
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
		return s.Version // without a remark such as "(half-configured)"
	case s.want.latest:
		return "latest"
	}

	return "any"
}
