package manifest

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/document"
)

// applicationKeys lists the manifest keys that describe an application. An appliance that serves as
// the base of another may not use them.
const applicationKeys = "hooks.migrate services state workers web"

// Application holds the sections of a manifest that describe an application to installers and backup tools. Keel
// validates these sections, but does not act on them.
type Application struct {
	Services map[string]Service `yaml:"services,omitempty"`
	State    struct {
		Replicate []*document.Value `yaml:"replicate,omitempty"` // a path, or {path, unless}
		Exclude   []string          `yaml:"exclude,omitempty"`
	} `yaml:"state,omitempty"`
	Workers []Worker `yaml:"workers,omitempty"`
	Web     Web      `yaml:"web,omitempty"`

	replicated []string // the paths in State.Replicate
}

// A replicatedPath is an item of state.replicate that is written as a mapping instead of a plain path.
type replicatedPath struct {
	Path   string `yaml:"path"`
	Unless string `yaml:"unless,omitempty"`
}

// A routeTarget is the destination of a web route that forwards to a port instead of PHP.
type routeTarget struct {
	Port int `yaml:"port"`
}

// A Service is a backing service that the application uses, such as a database.
type Service struct {
	Engine    *document.Value `yaml:"engine"` // one name or a list
	Version   string          `yaml:"version,omitempty"`
	Required  bool            `yaml:"required,omitempty"`
	Placement PerMode         `yaml:"placement"`
	Durable   *bool           `yaml:"durable,omitempty"`
	Rebuild   []string        `yaml:"rebuild,omitempty"`
	Secret    string          `yaml:"secret,omitempty"`
	Defaults  struct {
		Name string `yaml:"name,omitempty"`
		User string `yaml:"user,omitempty"`
	} `yaml:"defaults,omitempty"`
}

func (s Service) engines() (names []string) {
	if s.Engine == nil {
		return nil
	}

	for _, item := range s.Engine.Items {
		names = append(names, item.Text)
	}

	if names == nil {
		return []string{s.Engine.Text}
	}

	return names
}

// A Worker is a background job of the application.
type Worker struct {
	Name    string `yaml:"name"`
	Unit    string `yaml:"unit"`
	Every   string `yaml:"every,omitempty"`
	Queue   string `yaml:"queue,omitempty"`
	Scaling struct {
		Default   int  `yaml:"default,omitempty"`
		Max       int  `yaml:"max,omitempty"`
		Singleton bool `yaml:"singleton,omitempty"`
	} `yaml:"scaling,omitempty"`
	Writes document.Refused `yaml:"writes,omitempty" refuse:"is not supported: list written paths under state.replicate"`
}

// Web describes how a web server reaches the application.
type Web struct {
	Root   string `yaml:"root,omitempty"`
	Routes []struct {
		Path      string          `yaml:"path"`
		To        *document.Value `yaml:"to"` // "php" or {port}
		WebSocket bool            `yaml:"websocket,omitempty"`
	} `yaml:"routes,omitempty"`
	MaxBody string `yaml:"max_body,omitempty"`
	Health  *struct {
		Path   string `yaml:"path"`
		Expect int    `yaml:"expect"`
	} `yaml:"health,omitempty"`
}

var (
	timeSpan = regexp.MustCompile(`^([0-9]+ ?(s|sec|m|min|h|d|w) ?)*$`)
	byteSize = regexp.MustCompile(`^([0-9]+[kKmMgG]?)?$`)
)

func (v *validator) application() {
	for name, s := range v.Services {
		v.backingService(key("services", name), s)
	}

	if migrate := v.Hooks.Migrate; migrate != nil {
		v.command(key("hooks", "migrate", "command"), migrate.Command)
		for _, name := range migrate.Needs {
			v.service(key("hooks", "migrate", "needs"), name)
		}
	}

	for i, w := range v.Workers {
		v.worker(key("workers").Item(i), w)
	}

	v.state()
	v.web()
}

func (v *validator) backingService(at document.Path, s Service) {
	for _, engine := range s.engines() {
		v.oneOf(at.Key("engine"), engine, engines)
	}

	v.match(at.Key("version"), s.Version, constraint)

	for _, mode := range Modes() {
		at := at.Key("placement").Key(mode)
		placement := s.Placement.In(mode)

		v.oneOf(at, placement, "embedded discovered none")
		v.require(!s.Required || placement != "none", at, "must not be none for a required service")
	}

	if s.Rebuild != nil {
		v.command(at.Key("rebuild"), s.Rebuild)
		v.require(s.Durable != nil && !*s.Durable, at.Key("rebuild"), "requires durable: false")
	}
}

func (v *validator) worker(at document.Path, w Worker) {
	v.match(at.Key("name"), w.Name, itemName)
	v.match(at.Key("unit"), strings.Replace(w.Unit, "@.", ".", 1), unitName)
	v.match(at.Key("every"), w.Every, timeSpan)
	v.service(at.Key("queue"), w.Queue)

	limit := max(w.Scaling.Max, 1)
	v.between(at.Key("scaling").Key("default"), w.Scaling.Default, 0, limit)
	v.require(!w.Scaling.Singleton || limit == 1, at.Key("scaling").Key("max"), "must be 1 for a singleton")
}

// service checks a reference to a backing service. It records a problem if the manifest's services section does not
// declare the name. An empty name is accepted.
func (v *validator) service(at document.Path, name string) {
	_, ok := v.Services[name]
	v.require(ok || name == "", at, "%s is not declared under services", name)
}

func (v *validator) state() {
	for i, item := range v.State.Replicate {
		at := key("state", "replicate").Item(i)
		entry := replicatedPath{Path: item.Text}
		if item.Kind != document.Scalar {
			v.decode(at, item, &entry)
		}

		v.absolute(at, entry.Path)
		v.service(at.Key("unless"), entry.Unless)
		v.require(!v.Services[entry.Unless].Required, at.Key("unless"), "must name an optional service")

		systemDirs := strings.Fields("/etc /usr /tmp /var/tmp /var/cache /var/log /run")
		for _, dir := range append(systemDirs, v.replicated...) {
			v.require(!nested(entry.Path, dir), at, "overlaps %s", dir)
		}

		v.replicated = append(v.replicated, entry.Path)
	}

	for i, name := range v.State.Exclude {
		at := key("state", "exclude").Item(i)
		v.absolute(at, name)

		replicated := slices.ContainsFunc(v.replicated, func(dir string) bool { return within(name, dir) })
		v.require(replicated, at, "must be inside a replicated path")
	}
}

func (v *validator) web() {
	if v.has("web.root") {
		v.absolute(key("web", "root"), v.Web.Root)
	}

	v.match(key("web", "max_body"), v.Web.MaxBody, byteSize)

	if health := v.Web.Health; health != nil {
		v.match(key("web", "health", "path"), health.Path, requestPath)
		v.between(key("web", "health", "expect"), health.Expect, 100, 599)
	}

	for i, route := range v.Web.Routes {
		at := key("web", "routes").Item(i)
		v.match(at.Key("path"), route.Path, requestPath)

		if route.To != nil && route.To.Text != "php" {
			var to routeTarget
			v.decode(at.Key("to"), route.To, &to)
			v.between(at.Key("to").Key("port"), to.Port, 1, 65535)
		}
	}
}

// checkApplication validates the manifest sections that describe the application, such as its services and workers,
// against the manifests of the base appliances and overlays.
func (c *Chain) checkApplication() error {
	var errs []error
	top := c.Top()

	for _, base := range c.Appliances[:len(c.Appliances)-1] {
		if slices.ContainsFunc(strings.Fields(applicationKeys), base.has) {
			errs = append(errs, fmt.Errorf("%s describes an application and cannot be a base", base.Name))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(top.Services)) {
		s := top.Services[name]
		if _, ok := c.secret(s.Secret); !ok && s.Secret != "" {
			errs = append(errs, fmt.Errorf("services.%s.secret: no manifest declares %s", name, s.Secret))
		}

		for _, mode := range Modes() {
			provides := func(o *Manifest) bool {
				return slices.Contains(s.engines(), o.Provides.Engine) && c.Defaults[o.Name].In(mode) == Enabled
			}

			if s.Placement.In(mode) == "embedded" && !slices.ContainsFunc(c.Overlays, provides) {
				errs = append(errs, fmt.Errorf("services.%s.placement.%s: no enabled overlay provides the engine",
					name, mode))
			}
		}
	}

	for _, o := range c.Overlays {
		for _, d := range o.Data {
			if slices.ContainsFunc(top.replicated, func(name string) bool { return nested(name, d.Path) }) {
				errs = append(errs, fmt.Errorf("state.replicate: overlaps %s, which belongs to overlay %s",
					d.Path, o.Name))
			}
		}
	}

	return errors.Join(errs...)
}
