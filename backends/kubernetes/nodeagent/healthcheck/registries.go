package healthcheck

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/cri"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/drift"
)

const (
	maxRegistries = 16
	// imagesPerRegistry is how many images of a registry the baseline tries to pull. One is not enough, because an
	// image may be private, or may have been deleted from the registry.
	imagesPerRegistry = 3
	// surveyTimeout keeps an unreachable registry from delaying every update.
	surveyTimeout = 5 * time.Second
	// pullTimeout keeps an unreachable registry from delaying a rollback.
	pullTimeout = 3 * surveyTimeout
)

// A Registry is a container registry from which the node has an image, with its response to a test pull.
type Registry struct {
	Name  string `json:"name"`
	Image string `json:"image,omitempty"`
	// Answer is the registry's response to a pull of Image. It is Refused if the registry requires credentials or
	// limits the rate, which still shows that the registry is reachable.
	Answer Answer `json:"answer,omitempty"`
	// ResolvesTags is set if the runtime could look up a tag in the registry.
	ResolvesTags bool `json:"resolvesTags,omitempty"`
}

// imageRuntime is the part of cri.Runtime that lists and pulls images.
type imageRuntime interface {
	Images(ctx context.Context) (map[string][]string, error)
	Pull(ctx context.Context, image string) error
}

func answerOf(pull error) Answer {
	switch {
	case pull == nil:
		return Served
	case errors.Is(pull, cri.ErrDenied), errors.Is(pull, cri.ErrRateLimited):
		return Refused
	default:
		return Unreachable
	}
}

// resolveTag tests whether the runtime can look up tags in the repository of an image. It pulls a tag that does not
// exist, and accepts "not found" as success. A real tag may have moved, so pulling it could change the node's image.
func resolveTag(ctx context.Context, runtime imageRuntime, image string) error {
	repository, _, _ := strings.Cut(image, "@")

	err := runtime.Pull(ctx, repository+":keel-health-check")
	if answerOf(err) != Unreachable || errors.Is(err, cri.ErrUnknownImage) {
		return nil
	}

	return err
}

func surveyRegistries(ctx context.Context, runtime imageRuntime) []Registry {
	images, _ := runtime.Images(ctx) // another check reports the error
	names := slices.Sorted(maps.Keys(images))
	registries := make([]Registry, min(len(names), maxRegistries))

	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()

	drift.Parallel(len(registries), maxRegistries, func(i int) {
		best := Registry{Name: names[i]}

		for attempt, image := range images[best.Name] {
			if best.Answer == Served || attempt == imagesPerRegistry {
				break
			}

			if answer := answerOf(runtime.Pull(ctx, image)); answer > best.Answer {
				best = Registry{Name: best.Name, Image: image, Answer: answer}
			}
		}

		best.ResolvesTags = best.Answer != Unreachable && resolveTag(ctx, runtime, best.Image) == nil
		registries[i] = best
	})

	return registries
}

func pullChecks(runtime imageRuntime, registries []Registry) (checks []health.Check) {
	if len(registries) == 0 {
		return []health.Check{optional(v1alpha1.CheckImagePull, false, nil)}
	}

	for _, before := range registries {
		run := func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, pullTimeout)
			defer cancel()

			err := runtime.Pull(ctx, before.Image)

			switch {
			case answerOf(err) < before.Answer && !errors.Is(err, cri.ErrRateLimited):
				return err
			case before.ResolvesTags:
				return resolveTag(ctx, runtime, before.Image)
			default:
				return nil
			}
		}

		name := v1alpha1.CheckVariant(v1alpha1.CheckImagePull, before.Name)
		checks = append(checks, remote(optional(name, before.Answer != Unreachable, always(run))))
	}

	return checks
}
