package claims

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
)

// File is where an agent records what its NodeConfigs claim, below the machine's
// root. If it exists, an agent manages the machine.
const File = "/var/lib/keel/claims.json"

// maxRecord is the maximum size of File in bytes.
const maxRecord = 256 << 20

// A recorded NodeConfig is an entry of File.
type recorded struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created,omitzero"`
	Claims  []string  `json:"claims"`
}

// errNotLoaded is the error of a NodeConfig that only File has.
var errNotLoaded = errors.New("was not read since the agent started")

// Load reads what the last agent recorded. So a NodeConfig that is unreadable now
// still owns what it claimed, and no younger one takes it over.
func (c *Registry) Load() error {
	data, err := c.view.Read(File, maxRecord)
	if host.IsMissing(err) {
		return nil
	}
	var list []recorded
	if err == nil {
		err = json.Unmarshal(data, &list)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", File, err)
	}
	for _, r := range list {
		c.Set(r.Name, &Claimant{Name: r.Name, Source: r.Name, Created: r.Created, Claims: r.Claims, Err: errNotLoaded})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsaved = false
	return nil
}

// dropRestored removes the NodeConfigs that only File has.
func (c *Registry) dropRestored() {
	for id, m := range c.members {
		if errors.Is(m.config.Err, errNotLoaded) {
			c.remove(id)
		}
	}
}

// Save writes File if claims have changed or the file is missing. An agent
// calls it before it runs NodeConfigs.
func (c *Registry) Save(ctx context.Context, tree *host.Tree) error {
	_, err := tree.Lstat(File)
	list := c.changedRecord(host.IsMissing(err))
	if list == nil {
		return nil
	}
	data, err := json.Marshal(list)
	if err == nil {
		mode := fs.FileMode(0o600)
		_, err = tree.Own().Put(ctx, File, bytes.NewReader(append(data, '\n')), host.Attr{Mode: &mode, Parents: 0o755})
	}
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.unsaved = true
	}
	return err
}

// changedRecord returns the entries of File, or nil if it has them.
func (c *Registry) changedRecord(missing bool) []recorded {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.unsaved && !missing {
		return nil
	}
	c.unsaved = false
	list := []recorded{}
	for _, m := range c.members {
		if len(m.known) > 0 {
			list = append(list, recorded{m.config.Name, m.config.Created, m.known})
		}
	}
	slices.SortFunc(list, func(a, b recorded) int { return strings.Compare(a.Name, b.Name) })
	return list
}
