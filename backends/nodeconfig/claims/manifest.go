package claims

import (
	"iter"
	"maps"
	"path"
	"slices"

	"github.com/tlspu/keel/core/handler"
)

// manifests iterates over the archives among claims. For each, it yields the directory that the
// archive is unpacked into, and the file that lists the unpacked files.
func manifests(claims []handler.Claim) iter.Seq2[string, string] {
	return func(yield func(dir, manifest string) bool) {
		for _, claim := range claims {
			if claim.Kind == handler.KindArchive && !yield(claim.In, claim.Name) {
				return
			}
		}
	}
}

// listed returns the files that a manifest lists in dir. It returns nil if the manifest cannot be read.
func (r resolver) listed(dir, manifest string) map[resource]bool {
	var content struct {
		Files map[string]struct{} `json:"files"`
	}

	if err := handler.ManifestFormat().Load(r.view, manifest, &content); err != nil {
		return nil
	}

	listed := map[resource]bool{}
	for name := range content.Files {
		listed[r.path(path.Join(dir, name))] = true
	}

	return listed
}

// withoutListed removes from files those that were unpacked from one of the archives among claims,
// and returns the rest. If an archive's file list is unreadable or empty, everything below its
// directory is removed from files.
func (r resolver) withoutListed(files []string, claims []handler.Claim) []string {
	for dir, manifest := range manifests(claims) {
		listed := r.listed(dir, manifest)

		files = slices.DeleteFunc(files, func(file string) bool {
			if len(listed) == 0 {
				return r.below(dir, file)
			}

			return listed[r.path(file)]
		})
	}

	return files
}

// below reports whether a file is in dir or one of its subdirectories. It also returns true if the file's directory
// cannot be resolved.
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

// Listed finds the first of the given files that another NodeConfig has unpacked from an archive. The id argument is
// the NodeConfig to ignore. Listed returns the file and the other NodeConfig's ID, or two empty strings.
func (r *Registry) Listed(id string, files []string) (file, by string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	paths := r.freshResolver()

	for _, other := range slices.Sorted(maps.Keys(r.members)) {
		if other == id {
			continue
		}

		for dir, manifest := range manifests(r.members[other].config.Claims) {
			listed := paths.listed(dir, manifest)

			if i := slices.IndexFunc(files, func(file string) bool { return listed[paths.path(file)] }); i >= 0 {
				return files[i], other
			}
		}
	}

	return "", ""
}
