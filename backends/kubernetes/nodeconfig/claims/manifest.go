package claims

import (
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/handler"
)

// manifestClaim follows the partClaim of a directory, and names a list of files in it. See
// handler.Describer.
const manifestClaim = "manifest:"

// withoutListed removes from files those that the manifests among claims protect.
func (r resolver) withoutListed(files, claims []string) []string {
	dir := ""
	for _, claim := range claims {
		manifest, ok := strings.CutPrefix(claim, manifestClaim)
		if !ok {
			dir, _ = CutFile(claim)
			continue
		}

		var content struct {
			Files map[string]struct{} `json:"files"`
		}

		err := handler.ManifestFormat().Load(r.view, manifest, &content)
		if err != nil || len(content.Files) == 0 {
			files = slices.DeleteFunc(files, func(file string) bool { return r.below(dir, file) })
			continue
		}

		listed := map[resource]bool{}
		for name := range content.Files {
			listed[r.path(path.Join(dir, name))] = true
		}

		files = slices.DeleteFunc(files, func(file string) bool { return listed[r.path(file)] })
	}

	return files
}

// below reports whether a file is in dir or one of its subdirectories, or may be.
func (r resolver) below(dir, file string) bool {
	parent, err := r.view.Resolve(path.Dir(file))
	if err != nil {
		return true
	}

	for r.directory(parent) != r.directory(dir) {
		if parent == "/" {
			return false
		}

		parent = path.Dir(parent)
	}

	return true
}
