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
)

// Claimant describes a NodeConfig and the resources that it claims.
type Claimant struct {
	Name    string
	Source  string // the document, for messages
	Created time.Time
	Digest  string // of the spec; empty if the NodeConfig does not apply to this node
	Claims  []string
	Partial bool  // Claims may be incomplete
	Err     error // set if the NodeConfig is invalid
}

// older reports whether c owns what both claim: it has the earlier creation time, or
// the same and the first name. Objects of the API server have a creation time and take
// precedence over copies in files, which have none.
func (c *Claimant) older(d *Claimant) bool {
	switch {
	case c.Created.IsZero() != d.Created.IsZero():
		return d.Created.IsZero()
	case !c.Created.Equal(d.Created):
		return c.Created.Before(d.Created)
	}
	return c.Name < d.Name
}

// equivalent reports whether a new version of a NodeConfig makes no difference for
// other NodeConfigs on this machine.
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

// staticClaims returns the readable claims that follow from parameters. Those with templates are
// not. A part has no claim if its file has none.
func staticClaims(d handler.Describer, params map[string]string) []string {
	fileUnknown := false
	return slices.DeleteFunc(d.Claims(params), func(claim string) bool {
		_, what, _ := strings.Cut(claim, ":")
		file, is := CutFile(claim)
		_, _, home := accounts.InHome(file)
		drop := fileUnknown || v1alpha1.IsTemplate(claim) || what == "" || is && (!path.IsAbs(file) && !home || len(file) > maxPath)
		fileUnknown = fileUnknown || drop && strings.HasPrefix(claim, partClaim)
		return drop
	})
}

// maxPath is the length of the longest valid path in bytes. A longer one claims
// nothing.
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
