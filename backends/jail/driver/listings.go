package driver

import "context"

// Listings are the calls that tell the state of a host.
type Listings struct {
	Jails    func(context.Context) (map[string]Running, error)
	Limits   func(context.Context) (map[string]Limits, error)
	Datasets func(context.Context) (map[string]Dataset, error)
	Mounts   func(context.Context) ([]Mounted, error)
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

// A Scope is what narrow listings must include. They also have the addresses of all interfaces, and the
// state of the firewall if the link exists.
type Scope struct {
	Jail     string
	Link     string
	Datasets []string
	Mounts   bool // all of them
}
