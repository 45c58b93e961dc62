package image

import (
	"cmp"
	"fmt"
	"slices"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// A release is a version of FreeBSD, such as 15.1. A kernel also runs programs that were built for earlier releases.
// The zero value means that the release is unknown.
type release struct {
	major int
	minor int
}

// parseRelease parses the output of uname -r, such as "15.1-RELEASE", or the os.version of an image. The os.version
// field may also be a __FreeBSD_version number, such as 1501000.
func parseRelease(text string) (r release) {
	_, _ = fmt.Sscanf(text, "%d.%d", &r.major, &r.minor) // a missing part is left at 0

	if r.major >= 100_000 {
		return release{major: r.major / 100_000, minor: r.major / 1000 % 100}
	}

	return r
}

func (r release) compare(other release) int { return cmp.Or(r.major-other.major, r.minor-other.minor) }

func (s *Store) kernel() string { return cmp.Or(s.o.Release, kernelRelease()) }

// checkRelease rejects an image whose os.version is a newer major release of FreeBSD than the kernel, because its
// programs use system calls that the kernel lacks.
func (s *Store) checkRelease(version string) error {
	needed := parseRelease(version).major

	if s.platform().OS == "freebsd" && needed > parseRelease(s.kernel()).major {
		return fmt.Errorf("the image is for FreeBSD %d, but this host runs %s: use an image for that release", needed, s.kernel())
	}

	return nil
}

// closestRelease keeps only the images for one release of FreeBSD. It chooses the latest release that is not newer than
// the kernel, or the oldest release if all are newer. On other systems, it returns the list unchanged.
func (s *Store) closestRelease(images []v1.Descriptor) ([]v1.Descriptor, error) {
	if s.platform().OS != "freebsd" || len(images) == 0 {
		return images, nil
	}

	versionOf := func(d v1.Descriptor) string { return cmp.Or(d.Platform, &v1.Platform{}).OSVersion }
	releaseOf := func(d v1.Descriptor) release { return parseRelease(versionOf(d)) }

	slices.SortStableFunc(images, func(a, b v1.Descriptor) int { return releaseOf(a).compare(releaseOf(b)) })

	kernel := parseRelease(s.kernel())
	best := images[0]

	for _, candidate := range images {
		if releaseOf(candidate).compare(kernel) <= 0 {
			best = candidate
		}
	}

	isOther := func(d v1.Descriptor) bool { return releaseOf(d) != releaseOf(best) }

	return slices.DeleteFunc(images, isOther), s.checkRelease(versionOf(best))
}
