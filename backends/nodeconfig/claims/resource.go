package claims

import (
	"path"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// resource is the identity of a claimed object. A file is identified by its nearest
// existing directory and the remaining path, which is independent of symlinks and mounts.
type resource struct {
	directory host.Identity
	rest      string
}

// resolver finds the objects on the host that claims refer to, so that two paths to the same file compare equal.
type resolver struct {
	view        *host.View // nil to compare paths literally
	directories map[string]resource
}

// location returns the path of a claim, with ~user expanded.
func (r resolver) location(claim handler.Claim) string {
	file := claim.Location()
	if user, rest, is := accounts.InHome(file); is {
		home, _ := accounts.Home(r.view, user) // Unclaimed reports an error
		file = home + "/" + rest
	}

	return file
}

// of resolves claims without their declarations. Use it where it does not matter whether two NodeConfigs declare the
// same state.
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

// resources returns the objects on the host that a claim refers to, which is usually one. A claim of handler.KindShared
// refers to two: the path itself, and the file that it leads to. A claim on an archive refers to none.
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
