package nodeconfig

import "time"

// maxDeciderAge limits how long a symlink that another program creates during a pruning can go unnoticed.
const maxDeciderAge = time.Second

// A deciderCache lets consecutive pruning steps share a decider. A new decider reads every inventory list and
// resolves the paths of all NodeConfigs, so one for each file would take quadratic time.
//
// The cache notices changes to the NodeConfigs. Its user must call drop after releasing the host lock, and with any
// change that could make a path lead to another file.
type deciderCache struct {
	cached  *decider
	expires time.Time
}

func (c *deciderCache) get(inv *inventorySync) (decider, error) {
	now := inv.applier.env.Now()
	if c.cached != nil && now.Before(c.expires) && c.cached.owners.IsCurrent() {
		return *c.cached, nil
	}

	c.drop()

	d, err := inv.decider()
	if err != nil {
		return decider{}, err
	}

	c.cached = &d
	c.expires = now.Add(maxDeciderAge)

	return d, nil
}

func (c *deciderCache) drop() { c.cached = nil }
