package jail

import (
	"errors"
	"fmt"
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
	change("spec.volumes", volumesText(old.Spec.Volumes), volumesText(next.Spec.Volumes))
	if errs != nil {
		errs = append(errs, errors.New("delete the jail and apply it again (its volumes stay)"))
	}
	return errors.Join(errs...)
}

// volumesText formats volumes for messages.
func volumesText(list []Volume) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = fmt.Sprintf("%s at %s, %s", v.Name, v.MountPath, v.Size)
	}
	return strings.Join(parts, "; ")
}
