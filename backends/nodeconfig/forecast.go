package nodeconfig

import (
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/tools"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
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
	// ids has those accounts by their kind and declared number.
	ids map[handler.Claim]handler.Claim
	// These are set after a step that may have changed owners, accounts, or what packages need, in a way that is not known.
	ownersUnknown   bool
	accountsUnknown bool
	packagesUnknown bool
}

func (f *forecast) isEmpty() bool { return !f.isOpen && len(f.written) == 0 }

// filesOf returns the files of a resource, or nil unless it manages nothing else.
func filesOf(r handler.Resource) (files []string) {
	for _, o := range r.Objects {
		if !isPlainFile(o.ID) || o.Script != nil {
			return nil
		}

		files = append(files, o.ID.Location())
	}

	return files
}

// isPlainFile reports whether an object is a file or a part of one, and stands for nothing more.
func isPlainFile(id handler.Claim) bool {
	return path.IsAbs(id.Location()) && id.Kind != handler.KindArchive && !tools.IsAccountFile(id.Location())
}

func (f *forecast) addAccounts(r handler.Resource) {
	for _, account := range accountsOf(r) {
		if !slices.Contains(f.accounts, account) {
			f.accounts = append(f.accounts, account)
		}
	}
}

func (f *forecast) add(r handler.Resource) {
	f.addAccounts(r)

	files := filesOf(r)
	f.isOpen = f.isOpen || files == nil
	f.accountsUnknown = f.accountsUnknown || (files == nil && accountsOf(r) == nil)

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

// lastingObstacle returns what find reports about a resource, unless the steps so far could remove that obstacle.
func (f *forecast) lastingObstacle(r handler.Resource, params map[string]string, find func() error) error {
	lacksOwner := filesOf(r) != nil && !f.accountsUnknown && !f.providesAccounts(params, nil)
	if f.mayAffect(r) && !lacksOwner {
		return nil
	}

	obstacle := find()
	if obstacle != nil && filesOf(r) == nil && f.changesWhatIsNamedIn(obstacle.Error()) {
		return nil
	}

	return obstacle
}

// mayAffect reports whether the steps so far could change what a resource finds, whatever its obstacle is.
func (f *forecast) mayAffect(r handler.Resource) bool {
	switch files := filesOf(r); {
	case files != nil:
		return f.isOpen || slices.ContainsFunc(files, f.mayAffectFile)
	case accountsOf(r) != nil:
		return f.accountsUnknown
	case len(r.Objects) > 0 && r.Objects[0].ID.Kind == handler.KindUnit:
		return slices.ContainsFunc(r.Objects, f.mayAffectUnit)
	default:
		return true
	}
}

// changesWhatIsNamedIn reports whether a message names a file or an account of the steps so far. A user needs
// its groups, its shell, its home and sshd, and a service its script.
func (f *forecast) changesWhatIsNamedIn(message string) bool {
	isChanged := func(word string) bool {
		word = strings.Trim(word, `:;,"`)

		switch {
		case path.IsAbs(word):
			return f.mayAffectFile(word)
		case word == "sshd":
			return f.mayAffectFile("/etc/ssh")
		default:
			return slices.ContainsFunc(f.accounts, func(account handler.Claim) bool { return account.Name == word })
		}
	}

	return slices.ContainsFunc(strings.Fields(message), isChanged)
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
	isBeyondAccounts := f.isOpen && f.accountsUnknown

	return isBeyondAccounts || slices.ContainsFunc(f.written, func(file string) bool { return restart.IsUnitFile(f.files, file) })
}

// mayAffectUnit is mayAffectUnits for one unit, which the file of another service does not concern.
func (f *forecast) mayAffectUnit(unit handler.Object) bool {
	return f.accountsUnknown || slices.ContainsFunc(f.written, func(file string) bool {
		return isFileOfUnit(file, unit.ID.Name) || (restart.IsUnitFile(f.files, file) && path.Ext(file) != ".service")
	})
}

// isFileOfUnit reports whether a file has the name of a unit, of its template, or of its rc script.
func isFileOfUnit(file, unit string) bool {
	if prefix, _, isInstance := strings.Cut(unit, "@"); isInstance && path.Base(file) == prefix+"@"+path.Ext(unit) {
		return true
	}

	return systemd.FullName(path.Base(file)) == unit
}
