package jail

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Transition returns an error if the jail old cannot be changed to next. It joins an
// *ImmutableError for each field that cannot change, and a last error that describes what to do.
func Transition(old, next *Jail) error {
	var errs []error
	change := func(path, was, is string) {
		if was != is {
			errs = append(errs, &ImmutableError{Path: path, Old: was, New: is})
		}
	}
	change("spec.image", old.Spec.Image, next.Spec.Image)
	change("spec.network.address", old.Spec.Network.Address, next.Spec.Network.Address)
	if !slices.EqualFunc(old.Spec.Volumes, next.Spec.Volumes, sameOrLarger) {
		change("spec.volumes", volumesText(old.Spec.Volumes), volumesText(next.Spec.Volumes))
	}
	if errs != nil {
		errs = append(errs, errors.New(RecreateHint))
	}
	return errors.Join(errs...)
}

// RecreateHint is the remedy for a change to an immutable field.
const RecreateHint = "use keel apply --recreate, which replaces the root file system and keeps the volumes"

// sameOrLarger reports whether next is the same volume, at most grown in place.
func sameOrLarger(old, next Volume) bool {
	before, _ := old.Size.Bytes()
	after, _ := next.Size.Bytes()
	old.Size = next.Size
	return old == next && after >= before
}

// volumesText formats volumes for messages.
func volumesText(list []Volume) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = fmt.Sprintf("%s at %s, %s", v.Name, v.MountPath, cmp.Or(v.HostPath, string(v.Size)))
		if v.ReadOnly {
			parts[i] += ", read-only"
		}
	}
	return strings.Join(parts, "; ")
}
