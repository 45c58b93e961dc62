// Package claims tracks which NodeConfig owns which file, package or other resource, so
// that two NodeConfigs never overwrite each other and a purge spares managed files.
package claims

import (
	"path"
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Claimant describes a NodeConfig and the resources that it claims.
type Claimant struct {
	Name         string
	Source       string // the document, for messages
	Created      time.Time
	Digest       string // of the spec; empty if the NodeConfig does not apply to this node
	Claims       []handler.Claim
	Declarations Declarations
	Partial      bool  // Claims may be incomplete
	Err          error // set if the NodeConfig is invalid

	// Commands has the inventory ID of each command, by the digests of its handler.Script.Traits.
	Commands map[string]string

	SensitiveUnits []string // the services of a sensitive NodeConfig
}

// older reports whether c wins a conflict with d: by creation time, then by name.
// Documents without a creation time lose to those with one.
func (c *Claimant) older(other *Claimant) bool {
	switch {
	case c.Created.IsZero() != other.Created.IsZero():
		return other.Created.IsZero()
	case !c.Created.Equal(other.Created):
		return c.Created.Before(other.Created)
	}

	return c.Name < other.Name
}

// equivalent reports whether replacing before with c has no effect on other NodeConfigs.
func (c *Claimant) equivalent(before *Claimant) bool {
	return c.Digest == before.Digest && c.Partial == before.Partial && slices.Equal(c.Claims, before.Claims)
}

// Of returns the claims of a resource as h has described it, even an invalid one. partial is true if a
// claim is missing because it is templated or malformed.
func Of(h handler.Handler, r handler.Resource) (claims []handler.Claim, partial bool) {
	if _, ok := h.(handler.Describer); !ok {
		return nil, true
	}

	all := r.Claims()
	claims = Known(all)

	return claims, len(claims) < len(all)
}

// Known returns the claims that are neither templated nor malformed. If a file is dropped, so are its parts.
func Known(claims []handler.Claim) []handler.Claim {
	return slices.DeleteFunc(slices.Clone(claims), func(claim handler.Claim) bool { return !isKnown(claim) })
}

func isKnown(claim handler.Claim) bool {
	if claim.Name == "" || v1alpha1.IsTemplate(claim.Name) || v1alpha1.IsTemplate(claim.In) {
		return false
	}

	file := claim.Location()
	_, _, inHome := accounts.InHome(file)
	rooted := path.IsAbs(file) || inHome

	return file == "" || (rooted && len(file) <= maxPath)
}

// maxPath is the longest path that can be claimed, in bytes.
const maxPath = 4095

// Files returns the known paths among claims.
func Files(claims []handler.Claim) (files []string) {
	for _, claim := range claims {
		if claim.IsFile() && isKnown(claim) {
			files = append(files, claim.Name)
		}
	}

	return files
}

// Overlap describes the first claim that conflicts between two of the lists, with their
// indexes, or "". It compares paths literally.
func Overlap(lists [][]handler.Claim) (text string, first, second int) {
	if len(lists) < 2 {
		return "", 0, 0
	}

	type holder struct {
		list   int
		shares bool
	}

	paths := resolver{directories: map[string]resource{}}
	held := map[resource]holder{}
	for i, list := range lists {
		for _, on := range paths.of(list) {
			by, ok := held[on.resource]
			shared := by.shares && on.shares
			if ok && by.list != i && !shared {
				return on.named.Short(), by.list, i
			}

			held[on.resource] = holder{i, on.shares}
		}
	}

	return "", 0, 0
}

// Paths returns the claimed files on a host, and the files that symlinks among them lead to.
func (c *Claimant) Paths(view *host.View) (paths []string) {
	for _, claim := range c.Claims {
		if !claim.IsFile() {
			continue
		}

		file := resolver{view: view}.location(claim)
		paths = append(paths, file)

		resolved, err := view.Resolve(file)
		if err == nil && resolved != file && claim.Kind != handler.KindPath {
			paths = append(paths, resolved)
		}
	}

	return paths
}
