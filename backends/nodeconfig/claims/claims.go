// Package claims tracks which NodeConfig owns which file, package or other resource, so
// that two NodeConfigs never overwrite each other and a purge spares managed files.
package claims

import (
	"path"
	"slices"
	"strings"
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
	Claims       []string
	Declarations Declarations
	Partial      bool  // Claims may be incomplete
	Err          error // set if the NodeConfig is invalid

	// Commands has the inventory ID of each command, by the digest of its script.
	Commands map[string]string

	SensitiveUnits []string // the services of a sensitive NodeConfig
}

// older reports whether c wins a conflict with d: by creation time, then by name.
// Documents without a creation time lose to those with one.
func (c *Claimant) older(d *Claimant) bool {
	switch {
	case c.Created.IsZero() != d.Created.IsZero():
		return d.Created.IsZero()
	case !c.Created.Equal(d.Created):
		return c.Created.Before(d.Created)
	}

	return c.Name < d.Name
}

// equivalent reports whether replacing before with c has no effect on other NodeConfigs.
func (c *Claimant) equivalent(before *Claimant) bool {
	return c.Digest == before.Digest && c.Partial == before.Partial && slices.Equal(c.Claims, before.Claims)
}

// CutFile returns the path of a claim on a file.
func CutFile(claim string) (file string, ok bool) {
	for _, kind := range []string{pathClaim, fileClaim, partClaim} {
		if file, ok := strings.CutPrefix(claim, kind); ok {
			return file, true
		}
	}

	return "", false
}

// Of returns the claims of a handler's parameters, even invalid ones. partial is true if a
// claim is missing because it is templated or malformed.
func Of(h handler.Handler, params map[string]string) (claims []string, partial bool) {
	d, ok := h.(handler.Describer)
	if !ok {
		return nil, true
	}

	claims = staticClaims(d, params)
	return claims, len(claims) < len(d.Claims(params))
}

// staticClaims returns the claims that are neither templated nor malformed. If a file is
// dropped, so are its parts.
func staticClaims(d handler.Describer, params map[string]string) []string {
	fileUnknown := false
	return slices.DeleteFunc(d.Claims(params), func(claim string) bool {
		_, what, _ := strings.Cut(claim, ":")
		file, isFile := CutFile(claim)
		_, _, inHome := accounts.InHome(file)

		rooted := path.IsAbs(file) || inHome
		badPath := isFile && (!rooted || len(file) > maxPath)
		drop := fileUnknown || v1alpha1.IsTemplate(claim) || what == "" || badPath

		fileUnknown = fileUnknown || (drop && strings.HasPrefix(claim, partClaim))
		return drop
	})
}

// maxPath is the longest path that can be claimed, in bytes.
const maxPath = 4095

// Files returns the files that a handler writes, according to its claims.
func Files(h handler.Handler, params map[string]string) (files []string) {
	d, ok := h.(handler.Describer)
	if !ok {
		return nil
	}

	for _, claim := range staticClaims(d, params) {
		if file, is := CutFile(claim); is {
			files = append(files, file)
		}
	}

	return files
}

// Join combines the claims of several resources. Claims within a file come last, so that
// they do not capture those of the next resource.
func Join(lists [][]string) []string {
	var whole, parts []string
	for _, list := range lists {
		i := slices.IndexFunc(list, func(claim string) bool { return strings.HasPrefix(claim, partClaim) })
		if i < 0 {
			i = len(list)
		}

		whole = append(whole, list[:i]...)
		parts = append(parts, list[i:]...)
	}

	return append(whole, parts...)
}

// Overlap describes the first claim that conflicts between two of the lists, with their
// indexes, or "". It compares paths literally.
func Overlap(lists [][]string) (text string, first, second int) {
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
				return handler.DescribeClaim(on.text), by.list, i
			}

			held[on.resource] = holder{i, on.shares}
		}
	}

	return "", 0, 0
}

// Paths returns the claimed files on a host, and the files that symlinks among them lead to.
func (c *Claimant) Paths(view *host.View) (paths []string) {
	for _, claim := range c.Claims {
		file, ok := resolver{view: view}.cut(claim)
		if !ok {
			continue
		}

		paths = append(paths, file)

		resolved, err := view.Resolve(file)
		if err == nil && resolved != file && !strings.HasPrefix(claim, pathClaim) {
			paths = append(paths, resolved)
		}
	}

	return paths
}
