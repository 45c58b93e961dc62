package manager

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// A rejection records that one version of a jail was rolled back as faulty. It outlasts its release, so that the other
// jails of the application can be updated without bringing that version back.
type rejection struct {
	Release int `json:"release"`

	// Failure is empty if an operator has rolled the release back.
	Failure string `json:"failure,omitempty"`

	// Version is the rejected [Record.version]. Image is the image that came with it, if the release changed the image.
	Version string `json:"version"`
	Image   string `json:"image,omitempty"`

	IsJob        bool `json:"isJob,omitempty"`
	Unattended   bool `json:"unattended,omitempty"`
	Acknowledged bool `json:"acknowledged,omitempty"`
}

// rejections holds the rejections of one application, by the name of the jail.
type rejections map[string]rejection

// rejections returns the versions that are rejected after this release: its own if it was rolled back as faulty, and
// the earlier ones that it has not replaced.
func (r release) rejections() rejections {
	all := rejections{}

	for name, earlier := range r.EarlierRejections {
		if !r.supersedes(name, earlier) {
			all[name] = earlier
		}
	}

	for name, change := range r.Changes {
		if r.Rejected && r.isSuspect(name) {
			all[name] = rejection{
				Release:      r.Number,
				Failure:      r.Failure,
				Version:      change.Version,
				Image:        change.NewImage,
				IsJob:        change.IsJob,
				Unattended:   r.Unattended,
				Acknowledged: r.isAcknowledged(),
			}
		}
	}

	return all
}

// supersedes reports whether this release ends an earlier rejection of the named jail.
func (r release) supersedes(name string, earlier rejection) bool {
	change, isChanged := r.Changes[name]

	switch {
	case r.State.IsUndone():
		return false
	case !r.Unattended && !earlier.Unattended: // the operator has seen the failure, and has deployed a correction
		return true
	default:
		return isChanged && (earlier.Image == "" || change.NewImage != "" || change.Version == "")
	}
}

// isSuspect reports whether the new version of a jail may be why the release was rolled back. That includes the jails
// with the culprit's image, such as a worker, because they must not run a newer version than the culprit. It also
// includes every job, because a faulty migration often shows only in another jail.
func (r release) isSuspect(name string) bool {
	change := r.Changes[name]
	sharesImage := change.NewImage != "" && change.NewImage == r.Changes[r.Culprit].NewImage

	return change.Version != "" && (r.Culprit == "" || r.Culprit == name || sharesImage || change.IsJob)
}

// isAcknowledged reports whether an operator knows of the rollback. To ask for a rollback that succeeds counts too.
func (r release) isAcknowledged() bool {
	return r.Acknowledged || (r.isOnRequest() && r.State == jailapi.ReleaseRolledBack && len(r.Result.Problems) == 0)
}

// blocks reports whether an unattended update must not replace the jail current with next.
func (all rejections) blocks(current, next Record) bool {
	rejected, exists := all[next.name()]
	isImageRejected := rejected.Failure == "" && rejected.Image == next.imageID()

	return exists && (rejected.Version == next.version() || isImageRejected || all.isTagRejected(current, next))
}

// isTagRejected reports whether the jail still has the same tag, but that tag now names an image which has failed in an
// unattended update. Nobody has asked for that image, so no deployment uses it without --retry.
func (all rejections) isTagRejected(current, next Record) bool {
	rejected := all[next.name()]
	hasSameTag := current.Spec != nil && current.Spec.Spec.Image == next.Spec.Spec.Image

	return rejected.Unattended && hasSameTag && rejected.Image == next.imageID()
}

// keepingImage returns req, which was resolved from the document j, with the jail's current image in place of a
// rejected one.
func (all rejections) keepingImage(current Record, j *apijail.Jail, req request) request {
	if !all.isTagRejected(current, req.record()) {
		return req
	}

	req.jail = j

	return req.withImage(current.Image)
}

// explain returns the message for a jail that does not get its rejected version.
func (all rejections) explain(name string) string {
	rejected := all[name]

	return fmt.Sprintf("this version of %s was rolled back in release %d (%s), and is left out: "+
		"wait for a newer image, or try this one again with keel compose up --retry",
		name, rejected.Release, cmp.Or(rejected.Failure, "on request"))
}

// unacknowledged describes the rejections of unattended updates that no operator has acknowledged, sorted by jail.
func (all rejections) unacknowledged() (list []jailapi.Rejection) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if rejected := all[name]; rejected.Unattended && !rejected.Acknowledged {
			list = append(list, jailapi.Rejection{Jail: name, Release: rejected.Release, Failure: rejected.Failure})
		}
	}

	return list
}

// acknowledged returns a copy in which all rejections are acknowledged.
func (all rejections) acknowledged() rejections {
	copied := rejections{}

	for name, rejected := range all {
		rejected.Acknowledged = true
		copied[name] = rejected
	}

	return copied
}
