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

// Listings returns the functions that list the whole host. See Driver.Narrow for a cheaper alternative.
func (d Driver) Listings() Listings {
	return Listings{
		Jails:    d.Jails.List,
		Limits:   d.Jails.Limits,
		Datasets: d.Datasets.List,
		Mounts:   d.Mounts.List,
		Network:  d.Network.List,
	}
}

// A Scope tells Driver.Narrow to list only the objects of one jail, which is faster than listing
// the whole host. Such a listing still includes the addresses of all interfaces and, if the jail's
// network link exists, the state of the firewall.
type Scope struct {
	Jail      string
	Link      string
	Datasets  []string
	Root      string // the path of the root whose mounts are listed
	AllMounts bool
}

// NamesBelow returns the sorted names of the jails or volumes whose datasets are below the given parent. It skips
// datasets that do not yield a valid name, such as a child dataset that an operator has created inside a volume.
func NamesBelow(all map[string]Dataset, parent string) (names []string) {
	for _, dataset := range slices.Sorted(maps.Keys(all)) {
		if name, ok := strings.CutPrefix(dataset, parent); ok && apijail.CheckName(name) == nil {
			names = append(names, name)
		}
	}

	return names
}
