package image

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// bestImage returns the entry of a registry's index that best suits this host. If no platform matches, it falls back to
// an entry without a platform. That image's platform is checked later, from its configuration.
func (s *Store) bestImage(entries []v1.Descriptor) (v1.Descriptor, error) {
	candidates, err := s.closestRelease(slices.DeleteFunc(slices.Clone(entries), func(d v1.Descriptor) bool {
		return d.Platform == nil || !d.Platform.Satisfies(s.platform())
	}))
	if err != nil {
		return v1.Descriptor{}, err
	}

	if len(candidates) > 0 {
		return lowestVariant(candidates)[0], nil
	}

	if i := slices.IndexFunc(entries, func(d v1.Descriptor) bool { return d.Platform == nil }); i >= 0 {
		return entries[i], nil
	}

	return v1.Descriptor{}, fmt.Errorf("the image is for %s, but this host runs %s: use an image for that platform",
		cmp.Or(platformsOf(entries), "no platform"), s.platform())
}

// platformsOf lists the platforms of an index for an error message, as in "linux/amd64, linux/arm64". Every entry must
// have a Platform.
func platformsOf(images []v1.Descriptor) string {
	var names []string

	for _, image := range images {
		if isAttestation := image.Platform.OS == "unknown"; !isAttestation {
			names = append(names, image.Platform.OS+"/"+image.Platform.Architecture)
		}
	}

	slices.Sort(names)

	return strings.Join(slices.Compact(names), ", ")
}

// lowestVariant returns the images with the lowest CPU variant, for example amd64/v1 rather than amd64/v3. Keel does
// not choose the best variant for this host, because a cluster runs the same digest on all its nodes.
func lowestVariant(images []v1.Descriptor) (lowest []v1.Descriptor) {
	variantOf := func(d v1.Descriptor) string { return cmp.Or(d.Platform, &v1.Platform{}).Variant }

	for _, candidate := range images {
		switch {
		case len(lowest) == 0 || variantOf(candidate) < variantOf(lowest[0]):
			lowest = []v1.Descriptor{candidate}
		case variantOf(candidate) == variantOf(lowest[0]):
			lowest = append(lowest, candidate)
		}
	}

	return lowest
}
