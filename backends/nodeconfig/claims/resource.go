package claims

import (
	"path"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// resource identifies a file, package or other thing on the host. A file is identified by its
// nearest existing directory and the rest of its path, so that the value is the same through any
// symlink or mount.
type resource struct {
	directory host.Identity
	rest      string
}

// resolver finds the objects on the host that claims refer to, so that two paths to the same file compare equal.
type resolver struct {
	view        *host.View // nil to compare paths literally
	directories map[string]resource
}

// location returns the path of the file that claim refers to, with ~user expanded to that user's
// home directory.
func (r resolver) location(claim handler.Claim) string {
	file := claim.Location()
	if user, rest, is := accounts.InHome(file); is {
		home, _ := accounts.Home(r.view, user) // Unclaimed reports an error
		file = home + "/" + rest
	}

	return file
}

// of finds the files, packages and so on that the items of list refer to on the host. The results
// say nothing about the desired state; use resolver.declared to include that.
func (r resolver) of(list []handler.Claim) []claim { return r.declared(list, nil) }

func (r resolver) declared(list []handler.Claim, declarations Declarations) []claim {
	claims := make([]claim, 0, len(list))

	for _, named := range list {
		for _, on := range r.resources(named) {
			claims = append(claims, claim{
				resource:    on,
				named:       named,
				shares:      named.Kind == handler.KindShared,
				declaration: declarations[named],
			})
		}
	}

	return claims
}

// resources returns the identity of the file, package or other thing that claim refers to. For a
// shared file (handler.KindShared), it returns two: the path itself, and its target if that path is
// a symlink. For an archive, it returns none.
func (r resolver) resources(claim handler.Claim) []resource {
	file := r.location(claim)

	switch claim.Kind {
	case handler.KindArchive:
		return nil
	case handler.KindPath:
		return []resource{r.path(file)}
	case handler.KindFile:
		return []resource{r.file(file)}
	case handler.KindShared:
		return []resource{r.path(file), r.file(file)}
	}

	var at resource
	if claim.IsPart() {
		at = r.file(file)
	}

	at.rest += "\x00" + claim.Short() // NUL cannot occur in a path

	return []resource{at}
}

// file returns the resource that a path leads to after following symlinks. If the symlinks cannot be resolved, it
// returns the resource of the path itself.
func (r resolver) file(name string) resource {
	if r.view != nil && !r.view.IsDirect(name) {
		if at, err := r.view.Place(name); err == nil {
			return resource{at.Directory, "/" + at.Name}
		}
	}

	return r.path(name)
}

func (r resolver) path(name string) resource {
	dir, name := path.Split(path.Clean(name))
	at := r.directory(path.Clean(dir))
	at.rest += "/" + name

	return at
}

// directory returns the resource of a directory. A directory that is missing or unreadable is identified by its nearest
// readable parent and the remaining path.
func (r resolver) directory(name string) resource {
	if at, ok := r.directories[name]; ok {
		return at
	}

	at := resource{}
	found := false
	if r.view != nil {
		place, err := r.view.Place(name + "/")
		at.directory = place.Directory
		found = err == nil
	}

	if !found && name != "/" {
		at = r.directory(path.Dir(name))
		at.rest += "/" + path.Base(name)
	}

	r.directories[name] = at
	return at
}
