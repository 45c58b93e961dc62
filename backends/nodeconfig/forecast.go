package nodeconfig

import (
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
)

// A forecast collects what the steps of a dry run would have changed so far. It tells an obstacle that one of them
// may remove, such as a missing file of a new package, from one that the real run will meet too.
type forecast struct {
	files *host.View
	// written has the paths that would change, without symlinks.
	written []string
	// isOpen is set after a step that can change more than the files that it names.
	isOpen bool

	// owners has the directories and symlinks, accounts the new users and groups, and removed the packages that would go.
	owners   *host.Draft
	accounts []handler.Claim
	removed  []handler.ObjectState
	// These are set after a step that may have changed owners, or what packages need, in a way that is not known.
	ownersUnknown   bool
	packagesUnknown bool
}

// filesOf returns the files of a resource, or nil unless it manages nothing else.
func filesOf(r handler.Resource) (files []string) {
	for _, o := range r.Objects {
		file := o.ID.Location()
		if !path.IsAbs(file) || o.Script != nil || o.ID.Kind == handler.KindArchive || tools.IsAccountFile(file) {
			return nil
		}

		files = append(files, file)
	}

	return files
}

func (f *forecast) add(r handler.Resource) {
	files := filesOf(r)
	f.isOpen = f.isOpen || files == nil

	for _, o := range r.Objects {
		isPackage := o.ID.Kind == handler.KindPackage
		keepsOwners := files != nil || isPackage || o.ID.Kind == handler.KindUnit || accountsOf(r) != nil

		f.ownersUnknown = f.ownersUnknown || !keepsOwners
		f.packagesUnknown = f.packagesUnknown || o.Script != nil || (isPackage && !o.Absent)
	}

	for _, file := range files {
		draft := host.NewDraft(f.files)
		f.written = append(f.written, draft.Resolve(file, host.Replace), draft.Resolve(file, host.Follow))
	}
}

// mayAffect reports whether the steps so far could change what a resource finds.
func (f *forecast) mayAffect(r handler.Resource) bool {
	files := filesOf(r)

	return f.isOpen || files == nil || slices.ContainsFunc(files, f.mayAffectFile)
}

func (f *forecast) mayAffectFile(file string) bool {
	draft := host.NewDraft(f.files)
	file = draft.Resolve(file, host.Follow)

	// A file beside it would create the missing directory.
	if _, err := f.files.Stat(path.Dir(file)); err != nil {
		file = path.Dir(file)
	}

	return slices.ContainsFunc(f.written, func(written string) bool {
		return draft.DependsOn(written) || strings.HasPrefix(written, file+"/")
	})
}

// mayAffectUnits reports whether the steps so far could add, unmask or start a unit.
func (f *forecast) mayAffectUnits() bool {
	return f.isOpen || slices.ContainsFunc(f.written, func(file string) bool { return restart.IsUnitFile(f.files, file) })
}
