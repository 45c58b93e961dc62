package claims

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// File is where an agent saves which NodeConfig manages which files and packages, relative to the
// host root. Its presence tells keel apply that an agent manages the host.
const File = "/var/lib/keel/claims.json"

func fileFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 256 << 20}
}

// fileContent is the content of File, which stores what each NodeConfig manages on the host.
type fileContent struct {
	NodeConfigs []record `json:"nodeConfigs"`
}

// record is one entry in File: a NodeConfig and the objects that it manages.
type record struct {
	Name    string          `json:"name"`
	Created time.Time       `json:"created,omitzero"`
	Claims  []handler.Claim `json:"claims"`
}

// errNotLoaded is the error of a NodeConfig that the agent knows only from its saved state (File),
// because it has not read the document since it started.
var errNotLoaded = errors.New("the NodeConfig was not loaded since the agent started")

// Load reads from File which NodeConfig managed which files and packages before the agent
// restarted. That keeps others from taking them over if the NodeConfig has become unreadable.
func (r *Registry) Load() error {
	var content fileContent

	err := fileFormat().Load(r.view, File, &content)
	if statefile.IsMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}

	for _, stored := range content.NodeConfigs {
		r.Set(stored.Name, &Claimant{
			Name:    stored.Name,
			Source:  stored.Name,
			Created: stored.Created,
			Claims:  stored.Claims,
			Err:     errNotLoaded,
		})
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	r.unsaved = false
	return nil
}

// dropRestored forgets the NodeConfigs that Load found in the saved state, but whose documents have
// not turned up since.
func (r *Registry) dropRestored() {
	for id, m := range r.members {
		if errors.Is(m.config.Err, errNotLoaded) {
			r.remove(id)
		}
	}
}

// Save writes File if claims have changed or the file is missing. An agent
// calls it before it runs NodeConfigs.
func (r *Registry) Save(ctx context.Context, tree *host.Tree) error {
	_, err := tree.Lstat(File)
	list := r.changedRecord(host.IsMissing(err))
	if list == nil {
		return nil
	}

	attr := host.Attr{Mode: new(fs.FileMode(0o600)), Parents: 0o755}

	err = fileFormat().Save(ctx, tree.Own(), File, fileContent{NodeConfigs: list}, attr)
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.unsaved = true
	}

	return err
}

// changedRecord returns what each NodeConfig manages, for the caller to write to File, and clears
// r.unsaved. It returns nil if nothing has changed since the last save, unless missing says that
// the file does not exist.
func (r *Registry) changedRecord(missing bool) []record {
	r.mu.Lock()
	defer r.mu.Unlock()

	if !r.unsaved && !missing {
		return nil
	}

	r.unsaved = false
	list := []record{}
	for _, m := range r.members {
		if len(m.known) > 0 {
			list = append(list, record{Name: m.config.Name, Created: m.config.Created, Claims: m.known})
		}
	}

	slices.SortFunc(list, func(a, b record) int { return strings.Compare(a.Name, b.Name) })
	return list
}
