package nodeconfig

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

// ClaimsFile is where an agent records what its NodeConfigs claim, below the machine's
// root. If it exists, an agent manages the machine.
const ClaimsFile = "/var/lib/keel/claims" + Suffix

// maxRecord is the maximum size of ClaimsFile in bytes.
const maxRecord = 256 << 20

// A recorded NodeConfig is an entry of ClaimsFile.
type recorded struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created,omitzero"`
	Claims  []string  `json:"claims"`
}

// errNotLoaded is the error of a NodeConfig that only ClaimsFile has.
var errNotLoaded = errors.New("was not read since the agent started")

// RecallClaims reads what the last agent recorded. So a NodeConfig that is unreadable now
// still owns what it claimed, and no younger one takes it over.
func (m *Host) RecallClaims() error {
	data, err := m.Tree.Read(ClaimsFile, maxRecord)
	if host.IsMissing(err) {
		return nil
	}
	var list []recorded
	if err == nil {
		err = json.Unmarshal(data, &list)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", ClaimsFile, err)
	}
	for _, r := range list {
		m.Claims.Set(r.Name, &Config{Name: r.Name, Source: r.Name, Created: r.Created, claims: r.Claims, Err: errNotLoaded})
	}
	m.Claims.mu.Lock()
	defer m.Claims.mu.Unlock()
	m.Claims.unsaved = false
	return nil
}

// dropRestored removes the NodeConfigs that only ClaimsFile has.
func (c *Claims) dropRestored() {
	for id, m := range c.members {
		if errors.Is(m.config.Err, errNotLoaded) {
			c.remove(id)
		}
	}
}

// RecordClaims writes ClaimsFile if claims have changed or the file is missing. An agent
// calls it before it runs NodeConfigs.
func (m *Host) RecordClaims(ctx context.Context) error {
	_, err := m.Tree.Lstat(ClaimsFile)
	list := m.Claims.changedRecord(host.IsMissing(err))
	if list == nil {
		return nil
	}
	data, err := json.Marshal(list)
	if err == nil {
		mode := fs.FileMode(0o600)
		_, err = m.Tree.Own().Put(ctx, ClaimsFile, bytes.NewReader(append(data, '\n')), host.Attr{Mode: &mode, Parents: 0o755})
	}
	if err != nil {
		m.Claims.mu.Lock()
		defer m.Claims.mu.Unlock()
		m.Claims.unsaved = true
	}
	return err
}

// changedRecord returns the entries of ClaimsFile, or nil if it has them.
func (c *Claims) changedRecord(missing bool) []recorded {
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
