package manager

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

// Updates stores from which directory each application was deployed, and how its last unattended update has ended.
// Unlike a release, that information also exists for an update that could not begin. Updates is safe for concurrent
// use.
type Updates struct {
	options  *Options
	registry *registry

	mu sync.Mutex // held while the file is being changed
}

const updatesFile = "updates.json"

func updatesFormat() statefile.Format { return statefile.Format{Version: 1, MaxSize: 8 << 20} }

// updatesRecord is the content of updatesFile.
type updatesRecord struct {
	Applications map[string]lastCheck `json:"applications"`
}

// A lastCheck is the stored part of a jailapi.Updates.
type lastCheck struct {
	Directory  string    `json:"directory"`
	Checked    time.Time `json:"checked,omitzero"`
	Refusal    string    `json:"refusal,omitempty"`
	Unreviewed bool      `json:"unreviewed,omitempty"`
}

// load returns the entries of the applications that are deployed. A damaged file is treated as empty, so that the next
// keel compose up replaces it. Until then, unattended updates are refused.
func (u *Updates) load() (map[string]lastCheck, error) {
	var record updatesRecord

	err := updatesFormat().Load(u.options.Store.files, updatesFile, &record)
	if err != nil && !statefile.IsMissing(err) && !statefile.IsCorrupt(err) {
		return nil, fmt.Errorf("read the record of unattended updates: %w", err)
	}

	checks := map[string]lastCheck{}

	for application, check := range record.Applications {
		if len(u.registry.membersOf(application)) > 0 {
			checks[application] = check
		}
	}

	return checks, nil
}

// edit applies change to the entries, and saves them if they have changed.
func (u *Updates) edit(ctx context.Context, change func(map[string]lastCheck)) error {
	u.mu.Lock()
	defer u.mu.Unlock()

	checks, err := u.load()
	if err != nil {
		return err
	}

	before := maps.Clone(checks)
	change(checks)

	if maps.Equal(before, checks) {
		return nil
	}

	write := func() error {
		return updatesFormat().Save(ctx, u.options.Store.files, updatesFile, updatesRecord{checks}, host.Attr{Private: true})
	}

	// A full disk is a likely reason why an update could not begin.
	err = write()
	if host.IsNoSpace(err) {
		err = u.options.Store.Ballast().Use(write)
	}

	return err
}

// List implements jailapi.GetUpdates.
func (u *Updates) List() ([]jailapi.Updates, error) {
	checks, err := u.load()
	all := []jailapi.Updates{}

	for _, application := range slices.Sorted(maps.Keys(checks)) {
		check := checks[application]

		all = append(all, jailapi.Updates{
			Application: application,
			Directory:   check.Directory,
			Checked:     check.Checked,
			Refusal:     check.Refusal,
			Unreviewed:  check.Unreviewed,
		})
	}

	return all, err
}

// Note implements jailapi.NoteUpdate. A manual deployment clears the refusal, because that is what most refusals ask
// for.
func (u *Updates) Note(ctx context.Context, note jailapi.UpdateNote) error {
	const maxLength = 2000

	return u.edit(ctx, func(checks map[string]lastCheck) {
		if note.Manual {
			checks[note.Application] = lastCheck{Directory: note.Directory, Checked: checks[note.Application].Checked}
			return
		}

		for application, check := range checks {
			isMeant := note.Application == "" || note.Application == application

			switch {
			case note.Pulling:
				check.Unreviewed = check.Unreviewed || rootfs.Within(check.Directory, note.Directory)
			case isMeant && check.Directory == note.Directory:
				check.Checked = u.options.Now().UTC()
				check.Refusal = document.Printable(document.Cut(note.Refusal, maxLength))
				check.Unreviewed = check.Unreviewed && note.Refusal != ""
			}

			checks[application] = check
		}
	})
}

// Acknowledge forgets why the last unattended update of an application could not begin.
func (u *Updates) Acknowledge(ctx context.Context, application string) error {
	return u.edit(ctx, func(checks map[string]lastCheck) {
		if check, exists := checks[application]; exists {
			check.Refusal = ""
			checks[application] = check
		}
	})
}
