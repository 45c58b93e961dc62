package driver

import (
	"context"
	"maps"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage"
)

// Listings holds the functions of a driver that read the state of a host: its jails, limits, datasets, mounts and
// network.
type Listings struct {
	Jails    func(context.Context) (map[string]Running, error)
	Limits   func(context.Context) (map[string]Limits, error)
	Datasets func(context.Context) (map[string]Dataset, error)
	Mounts   func(context.Context) ([]storage.Mount, error)
	Network  func(context.Context) (Net, error)
}

// Listings returns the complete listings.
func (d Driver) Listings() Listings {
	return Listings{
		Jails:    d.Jails.List,
		Limits:   d.Jails.Limits,
		Datasets: d.Datasets.List,
		Mounts:   d.Mounts.List,
		Network:  d.Network.List,
	}
}

// A Scope limits [Listings] to the objects of one jail, which is faster than listing the whole host. Such listings
// still have the addresses of all interfaces, and the state of the firewall if the jail's link exists.
type Scope struct {
	Jail      string
	Link      string
	Datasets  []string
	Root      string // the path of a root, for its volumes
	AllMounts bool
}

// NamesBelow returns the names of the jails or volumes whose datasets begin with parent, sorted.
// Others may have created datasets inside those.
func NamesBelow(all map[string]Dataset, parent string) (names []string) {
	for _, dataset := range slices.Sorted(maps.Keys(all)) {
		if name, ok := strings.CutPrefix(dataset, parent); ok && apijail.CheckName(name) == nil {
			names = append(names, name)
		}
	}

	return names
}
