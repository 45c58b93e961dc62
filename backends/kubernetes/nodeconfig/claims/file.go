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

// File is where an agent persists its claims, relative to the host root. Its presence
// tells keel apply that an agent manages the host.
const File = "/var/lib/keel/claims.json"

// maxRecord is the maximum size of File in bytes.
const maxRecord = 256 << 20

// record is one entry in File.
type record struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created,omitzero"`
	Claims  []string  `json:"claims"`
}

// errNotLoaded marks a claimant that is known only from File.
var errNotLoaded = errors.New("not loaded since the agent started")

// Load restores the claims from File, so that a NodeConfig that has become unreadable
// keeps its resources across a restart.
func (c *Registry) Load() error {
	data, err := c.view.Read(File, maxRecord)
	if host.IsMissing(err) {
		return nil
	}

	var list []record
	if err == nil {
		err = json.Unmarshal(data, &list)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", File, err)
	}

	for _, r := range list {
		c.Set(r.Name, &Claimant{
			Name:    r.Name,
			Source:  r.Name,
			Created: r.Created,
			Claims:  r.Claims,
			Err:     errNotLoaded,
		})
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.unsaved = false
	return nil
}

// dropRestored removes the claimants that are known only from File.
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

// changedRecord returns the new content of File, or nil if it is up to date.
func (c *Registry) changedRecord(missing bool) []record {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.unsaved && !missing {
		return nil
	}

	c.unsaved = false
	list := []record{}
	for _, m := range c.members {
		if len(m.known) > 0 {
			list = append(list, record{m.config.Name, m.config.Created, m.known})
		}
	}

	slices.SortFunc(list, func(a, b record) int { return strings.Compare(a.Name, b.Name) })
	return list
}
