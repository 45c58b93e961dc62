package image

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// imageOf returns the image for this platform. The library would take the first, whatever CPU that needs.
func (s *Store) imageOf(found *remote.Descriptor) (v1.Image, error) {
	if !found.MediaType.IsIndex() {
		return found.Image()
	}

	index, err := found.ImageIndex()
	if err != nil {
		return nil, err
	}

	manifest, err := index.IndexManifest()
	if err != nil {
		return nil, err
	}

	candidates := slices.DeleteFunc(slices.Clone(manifest.Manifests), func(d v1.Descriptor) bool {
		return d.Platform == nil || !d.Platform.Satisfies(s.platform())
	})

	if len(candidates) == 0 {
		if others := platformsOf(manifest.Manifests); others != "" {
			return nil, fmt.Errorf("the image is for %s, but this host runs %s: use an image for that platform",
				others, s.platform())
		}

		return found.Image()
	}

	candidates, err = s.closestRelease(candidates)
	if err != nil {
		return nil, err
	}

	return index.Image(lowestVariant(candidates)[0].Digest)
}

// platformsOf lists the platforms of an index, or returns "" if one of its images names none.
func platformsOf(images []v1.Descriptor) string {
	var names []string

	for _, image := range images {
		if image.Platform == nil {
			return ""
		}

		if isAttestation := image.Platform.OS == "unknown"; !isAttestation {
			names = append(names, image.Platform.OS+"/"+image.Platform.Architecture)
		}
	}

	slices.Sort(names)

	return strings.Join(slices.Compact(names), ", ")
}

// lowestVariant returns the images that ask the least of a CPU. The best for this host would not do, because a
// cluster runs one digest on all its nodes.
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
