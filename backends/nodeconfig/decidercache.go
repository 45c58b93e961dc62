package nodeconfig

import (
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
)

// maxDeciderAge limits how long a symlink that another program creates during a pruning can go unnoticed.
const maxDeciderAge = time.Second

// A deciderCache lets the deciders of all NodeConfigs share their knowledge of who declares what. To get that, Keel
// reads every inventory list and resolves the paths of all NodeConfigs, which would take quadratic time if it were
// repeated for each file or each NodeConfig.
//
// The cache notices changes to the NodeConfigs, and other holders of the host lock. Its users must call saved for
// each list that they write, and drop after any other change that could affect a list, or make a path lead to another
// file. It is safe for concurrent use.
type deciderCache struct {
	mu      sync.Mutex
	cached  *owners
	expires time.Time
	tenure  time.Time // see host.Tree.LockTenure

	// borrower is the inventory for which the latest decider was made. Its NodeConfig has only the claims that it
	// still declares, and replaced holds those that it has for all other deciders.
	borrower *inventorySync
	replaced *claims.Claimant
}

// use calls f with a decider, which is valid only during the call. f must not use the cache. If a list is unreadable,
// f still gets a decider for the others, together with the error.
func (c *deciderCache) use(inv *inventorySync, f func(d decider, unreadable error)) {
	c.mu.Lock()
	defer c.mu.Unlock()

	err := c.refresh(inv.applier)

	if c.borrower != inv {
		c.lendTo(inv)
	}

	d := decider{inv: inv, owners: *c.cached}

	if at := slices.Index(d.owners.notGiven, inv.config.Name); at >= 0 {
		d.owners.notGiven = slices.Delete(slices.Clone(d.owners.notGiven), at, at+1)
	}

	f(d, err)

	if err != nil {
		c.cached = nil
	}
}

func (c *deciderCache) lendTo(inv *inventorySync) {
	if c.borrower != nil {
		c.cached.Set(c.borrower.config.Name, c.replaced)
	}

	c.borrower = inv
	c.replaced = c.cached.Set(inv.config.Name, claimantOf(inv.next(false)))
}

// refresh fills the cache, unless its content is still valid.
func (c *deciderCache) refresh(a *Applier) error {
	now := a.env.Now()
	tenure, err := a.Tree.LockTenure()

	// A user who cannot see the lock cannot prune either, and only gets a preview.
	isOwnTenure := tenure.Equal(c.tenure) && (err == nil || a.env.ReadOnly)
	if c.cached != nil && isOwnTenure && now.Before(c.expires) && c.cached.IsCurrent() {
		return nil
	}

	all, err := a.owners()
	if a.cli {
		all.Missing = a.env.ReadErr
	}

	c.cached = &all
	c.expires = now.Add(maxDeciderAge)
	c.tenure = tenure
	c.borrower = nil

	return err
}

// saved tells the cache that a NodeConfig has stored its list.
func (c *deciderCache) saved(list *inventory.List) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.cached == nil {
		return
	}

	// The claims of a NodeConfig that was not given come from its list.
	isBorrowedOnly := c.borrower != nil && c.borrower.config.Name == list.Name && c.replaced == nil
	if isBorrowedOnly || !c.cached.Has(list.Name) || slices.Contains(c.cached.notGiven, list.Name) {
		c.cached = nil
		return
	}

	c.cached.listed.set(list)
}

func (c *deciderCache) drop() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.cached = nil
}
