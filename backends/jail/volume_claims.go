package jail

import (
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
)

// volumeClaims lets one operation at a time work on a volume, and keeps the jails off a volume whose content
// is being replaced. None of it is stored: the driver completes an interrupted restore by itself.
type volumeClaims struct {
	mu     sync.Mutex
	claims map[string]*volumeClaim // by volume
}

// A volumeClaim belongs to one operation.
type volumeClaim struct {
	all      *volumeClaims
	volumes  []string
	activity string // such as "a snapshot"
	evicts   bool   // guarded by all.mu
}

func newVolumeClaims() *volumeClaims {
	return &volumeClaims{claims: map[string]*volumeClaim{}}
}

// claim returns ErrBusy if another operation has one of the volumes. Otherwise call release.
func (c *volumeClaims) claim(activity string, volumes ...string) (*volumeClaim, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, volume := range volumes {
		if other := c.claims[volume]; other != nil {
			return nil, driver.ErrBusy.Withf("volume %s is busy with %s: try again afterwards",
				volume, other.activity)
		}
	}

	claim := &volumeClaim{all: c, volumes: volumes, activity: activity}
	for _, volume := range volumes {
		c.claims[volume] = claim
	}

	return claim, nil
}

func (c *volumeClaim) release() {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()

	for _, volume := range c.volumes {
		delete(c.all.claims, volume)
	}
}

// setEviction determines whether the jails that declare the volumes must stay stopped, from their next run on.
func (c *volumeClaim) setEviction(evicts bool) {
	c.all.mu.Lock()
	defer c.all.mu.Unlock()

	c.evicts = evicts
}

// evicts reports whether a jail must stay stopped because of a volume that it or its successor declares.
func (c *volumeClaims) evicts(record Record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	for volume, claim := range c.claims {
		declares := func(r Record) bool { return slices.Contains(r.managedVolumes(), volume) }

		if claim.evicts && slices.ContainsFunc(record.withNext(), declares) {
			return true
		}
	}

	return false
}
