package image

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
)

// Prunable returns the images that could be pulled again, and those that have lost their name. An image with
// several names is listed once.
func (s *Store) Prunable(ctx context.Context) ([]Entry, error) {
	list, err := s.List(ctx)
	if err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	skip := map[string]bool{}
	for _, img := range s.names {
		skip[img.ID()] = skip[img.ID()] || img.Repository == ""
	}

	return slices.DeleteFunc(list, func(e Entry) bool {
		skipped := skip[e.ID] || !strings.HasPrefix(e.ID, idPrefix) || s.isPulling(e.ID)
		skip[e.ID] = true

		return skipped
	}), nil
}

// isPulling is called with s.mu held.
func (s *Store) isPulling(id string) bool {
	p := s.pulls["sha256:"+strings.TrimPrefix(id, idPrefix)]

	return p != nil && !p.finished()
}

// PruneLayers removes the cached layers of images that are neither here nor being pulled, as after an
// interrupted pull. It returns their size in bytes.
func (s *Store) PruneLayers(ctx context.Context) (int64, error) {
	all, err := s.o.Driver.Datasets.List(ctx)
	if err != nil {
		return 0, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	return s.layers.release(func(id string) bool {
		_, exists := all[s.dataset(id)]

		return !exists && !s.isPulling(id)
	})
}

// destroy removes the dataset of an image, and the layers that only it has.
func (s *Store) destroy(ctx context.Context, id string) error {
	err := s.o.Driver.Datasets.Destroy(ctx, s.dataset(id))
	if err != nil && !errors.Is(err, driver.ErrNotFound) {
		return err
	}

	_, err = s.layers.release(func(other string) bool { return other == id })

	return err
}
