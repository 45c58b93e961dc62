package cli

import (
	"slices"
	"strings"

	"github.com/tlspu/keel/core/plugin"
)

// A catalog finds the backends, kinds and schemas of this binary.
type catalog struct {
	set plugin.Set
}

func (a *app) catalog() catalog { return catalog{set: a.set} }

// backends returns all backends, sorted by name.
func (c catalog) backends() []plugin.Backend {
	var backends []plugin.Backend

	for _, name := range c.set.Backends.Names() {
		backend, _ := c.set.Backends.Lookup(name) // the name comes from Names
		backend.Name = name
		backends = append(backends, backend)
	}

	return backends
}

// allKinds returns the kinds of all backends, including those that have no documents and only exist for keel get.
func (c catalog) allKinds() []plugin.Kind {
	var kinds []plugin.Kind
	for _, backend := range c.backends() {
		kinds = append(kinds, backend.Kinds...)
	}

	return kinds
}

// kinds returns the kinds that have documents, indexed by name. It panics if two kinds have the same name.
func (c catalog) kinds() documentKinds {
	kinds := documentKinds{Registry: plugin.NewRegistry[plugin.Kind]("kind")}

	for _, kind := range c.allKinds() {
		switch {
		case kind.Validate == nil:
		case kind.APIVersion != "":
			kinds.versioned = append(kinds.versioned, kind)
		default:
			kinds.Register(kind.Name, kind)

			for _, data := range kind.Data {
				kinds.Register(data, kind)
			}
		}
	}

	return kinds
}

// newKindSettings allocates the settings struct of every kind and returns them both by
// kind name and as a list.
func (c catalog) newKindSettings() (byKind map[string]any, all []any) {
	byKind = map[string]any{}
	for _, kind := range c.allKinds() {
		if kind.Settings != nil {
			byKind[kind.Name] = kind.Settings()
			all = append(all, byKind[kind.Name])
		}
	}

	return byKind, all
}

// batches groups documents by kind, in order of first appearance.
func (c catalog) batches(docs []document) []batch {
	kinds := c.kinds()
	var list []batch
	number := map[string]int{}

	for at, d := range docs {
		if d.err != nil {
			continue
		}

		kind, _ := kinds.of(d) // checked by documentReader.read
		i, ok := number[kind.Name]
		if !ok {
			i = len(list)
			number[kind.Name] = i
			list = append(list, batch{kind: kind})
		}

		list[i].docs = append(list[i].docs, d.doc)
		list[i].indexes = append(list[i].indexes, at)
	}

	return list
}

func (c catalog) objects(with func(plugin.Kind) bool) objectKinds {
	return slices.DeleteFunc(c.allKinds(), func(k plugin.Kind) bool { return !with(k) })
}

// rejectExternalKind returns an error if the arguments [KIND] [NAME...] name a kind whose objects another program
// manages, such as kubectl. The error tells the user which command to run instead.
func (c catalog) rejectExternalKind(verb string, args []string) error {
	if len(args) == 0 {
		return nil
	}

	kinds := c.objects(func(k plugin.Kind) bool { return k.ManagedBy != "" })
	if at := slices.IndexFunc(kinds, hasName(args[0])); at >= 0 {
		return usagef("%s live %s %s %s", kinds[at].Plural, kinds[at].ManagedBy, verb, kinds[at].Plural)
	}

	return nil
}

func (c catalog) schemas() []plugin.Schema {
	var schemas []plugin.Schema
	for _, backend := range c.backends() {
		schemas = append(schemas, backend.Schemas...)
	}

	return schemas
}

func (c catalog) schemaKinds() []string {
	var kinds []string
	for _, schema := range c.schemas() {
		kinds = append(kinds, schema.Kind)
	}

	return kinds
}

// findSchema returns the schema of a kind, given its name or an alias. It ignores case.
func (c catalog) findSchema(name string) (plugin.Schema, bool) {
	for _, schema := range c.schemas() {
		if strings.EqualFold(name, schema.Kind) || slices.Contains(schema.Aliases, strings.ToLower(name)) {
			return schema, true
		}
	}

	return plugin.Schema{}, false
}

// backendOf returns the name of the backend that has registered a kind.
func (c catalog) backendOf(kind plugin.Kind) string {
	for _, backend := range c.backends() {
		if slices.ContainsFunc(backend.Kinds, func(k plugin.Kind) bool { return k.Name == kind.Name }) {
			return backend.Name
		}
	}

	return ""
}
