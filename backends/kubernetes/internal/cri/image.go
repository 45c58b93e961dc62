package cri

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc"
	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// Pull returns these errors if it reached the registry, but the registry did not provide the image.
var (
	ErrDenied       = errors.New("access is denied")
	ErrRateLimited  = errors.New("the registry's rate limit is exceeded")
	ErrUnknownImage = errors.New("the registry does not have the image")
)

// The CRI has no status codes for these errors, so they are recognized by the messages of containerd and CRI-O.
var (
	denied      = regexp.MustCompile(`(?i)unauthorized|forbidden|access denied|authorization failed|authentication required`)
	rateLimited = regexp.MustCompile(`(?i)too ?many ?requests`)
	unknown     = regexp.MustCompile(`(?i)not found|manifest unknown`)
)

// Images returns the node's images, grouped by registry. Each list holds references of the form NAME@DIGEST, smallest
// image first.
func (r Runtime) Images(ctx context.Context) (map[string][]string, error) {
	byRegistry := map[string][]string{}

	return byRegistry, r.connect(func(conn *grpc.ClientConn) error {
		response, err := runtimev1.NewImageServiceClient(conn).ListImages(ctx, &runtimev1.ListImagesRequest{})

		images := response.GetImages()
		slices.SortFunc(images, func(a, b *runtimev1.Image) int { return cmp.Compare(a.Size, b.Size) })

		for _, image := range images {
			for _, reference := range image.RepoDigests {
				registry, _, _ := strings.Cut(reference, "/")
				byRegistry[registry] = append(byRegistry[registry], reference)
			}
		}

		return err
	})
}

// Pull pulls an image without using any pod's credentials. For a reference that Images has returned, no layer is
// downloaded.
func (r Runtime) Pull(ctx context.Context, image string) error {
	return classifyPull(r.connect(func(conn *grpc.ClientConn) error {
		request := &runtimev1.PullImageRequest{Image: &runtimev1.ImageSpec{Image: image}}
		_, err := runtimev1.NewImageServiceClient(conn).PullImage(ctx, request)

		return err
	}))
}

func classifyPull(err error) error {
	switch {
	case err == nil:
		return nil
	case rateLimited.MatchString(err.Error()):
		return ErrRateLimited
	case denied.MatchString(err.Error()):
		return fmt.Errorf("%w: %w", ErrDenied, err)
	case unknown.MatchString(err.Error()) && !strings.Contains(err.Error(), "no resolve hosts"):
		return fmt.Errorf("%w: %w", ErrUnknownImage, err)
	default:
		return err
	}
}
