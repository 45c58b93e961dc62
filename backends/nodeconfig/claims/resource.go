package claims

import (
	"path"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// resource is the identity of a claimed object. A file is identified by its nearest
// existing directory and the remaining path, which is independent of symlinks and mounts.
type resource struct {
	directory host.Identity
	rest      string
}

// resolver converts claims to resources.
type resolver struct {
	view        *host.View // nil to compare paths literally
	directories map[string]resource
}

// cut returns the path of a file claim, with ~user expanded.
func (r resolver) cut(claim string) (file string, ok bool) {
	file, ok = CutFile(claim)
	if user, rest, is := accounts.InHome(file); is {
		home, _ := accounts.Home(r.view, user) // Unclaimed reports an error
		file = home + "/" + rest
	}

	return file, ok
}

// of resolves claims that nobody can share by declaring the same.
func (r resolver) of(texts []string) []claim { return r.declared(texts, nil) }

func (r resolver) declared(texts []string, declarations Declarations) (claims []claim) {
	within := resource{}

	eachClaim(texts, func(text, key string) {
		add := func(on resource, shares bool) {
			claims = append(claims, claim{resource: on, text: text, shares: shares, declaration: declarations[key]})
		}

		file, isFile := r.cut(text)

		switch {
		case strings.HasPrefix(text, manifestClaim): // conflicts with nothing
		case !isFile:
			add(resource{directory: within.directory, rest: within.rest + text}, false)
		case strings.HasPrefix(text, partClaim):
			within = r.file(file)
			add(r.path(file), true)
			add(within, true)

			within.rest += "\x00" // cannot occur in a path
		case strings.HasPrefix(text, fileClaim):
			add(r.file(file), false)
		default:
			add(r.path(file), false)
		}
	})

	return claims
}

// file resolves symlinks in name, falling back to the path itself.
func (r resolver) file(name string) resource {
	if r.view != nil {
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

// directory identifies a directory by its nearest existing parent that is readable.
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
