package linux

import (
	"errors"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestSessions_affectOnlyTheirJail(t *testing.T) {
	s := newSessions()

	other, end, err := s.begin(t.Context(), "other")
	if err != nil {
		t.Fatal(err)
	}
	defer end()

	lift := s.bar("app")

	if err := s.stop(t.Context(), "app"); err != nil || other.Err() != nil {
		t.Errorf("got %v, and the session of another jail has %v", err, other.Err())
	}

	if _, _, err := s.begin(t.Context(), "app"); !errors.Is(err, driver.ErrNotFound) {
		t.Errorf("a session in a barred jail: got %v, want ErrNotFound", err)
	}

	lift()

	if _, _, err := s.begin(t.Context(), "app"); err != nil {
		t.Errorf("a session afterwards: %v", err)
	}
}
