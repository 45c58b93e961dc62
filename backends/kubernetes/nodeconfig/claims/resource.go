package claims

import (
	"path"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// A resource identifies what is claimed. For a file it is the nearest existing directory
// and the rest of the path, whatever symlinks and mounts lead there. A part is the file
// and the claim. Otherwise it is the claim itself.
type resource struct {
	directory host.Identity
	rest      string
}

// resolver converts claims to things.
type resolver struct {
	view        *host.View // nil: compare paths
	directories map[string]resource
}

// cut returns the path of a claim on a file of this machine.
func (t resolver) cut(claim string) (file string, ok bool) {
	file, ok = CutFile(claim)
	if user, rest, is := accounts.InHome(file); is {
		home, _ := accounts.Home(t.view, user) // Unclaimed reports an error
		file = home + "/" + rest
	}
	return file, ok
}

func (t resolver) of(texts []string) (claims []claim) {
	within := resource{}
	for _, text := range texts {
		file, ok := t.cut(text)
		switch {
		case !ok:
			claims = append(claims, claim{resource{within.directory, within.rest + text}, text, false})
		case strings.HasPrefix(text, partClaim):
			within = t.file(file)
			claims = append(claims, claim{t.path(file), text, true}, claim{within, text, true})
			within.rest += "\x00" // no path has one
		case strings.HasPrefix(text, fileClaim):
			claims = append(claims, claim{t.file(file), text, false})
		default:
			claims = append(claims, claim{t.path(file), text, false})
		}
	}
	return claims
}

// file returns what a path leads to. If it leads nowhere, that is the path.
func (t resolver) file(name string) resource {
	if t.view != nil {
		if at, err := t.view.Place(name); err == nil {
			return resource{at.Directory, "/" + at.Name}
		}
	}
	return t.path(name)
}

func (t resolver) path(name string) resource {
	dir, name := path.Split(path.Clean(name))
	at := t.directory(path.Clean(dir))
	at.rest += "/" + name
	return at
}

// directory identifies a directory by its nearest existing parent that is readable.
func (t resolver) directory(name string) resource {
	if at, ok := t.directories[name]; ok {
		return at
	}
	at, found := resource{}, false
	if t.view != nil {
		place, err := t.view.Place(name + "/")
		at.directory, found = place.Directory, err == nil
	}
	if !found && name != "/" {
		at = t.directory(path.Dir(name))
		at.rest += "/" + path.Base(name)
	}
	t.directories[name] = at
	return at
}
