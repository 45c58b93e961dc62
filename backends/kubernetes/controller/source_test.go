package controller

import (
	"io"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tlspu/keel/api/kata"
)

// A missing source takes the file off every node.
func TestResolveSource_unknownIsNotMissing(t *testing.T) {
	secrets := corev1.Resource("secrets")
	fromProxy := apierrors.NewGenericServerResponse(http.StatusNotFound, "GET", secrets, "a", "", 0, true)

	for err, want := range map[error]bool{
		apierrors.NewNotFound(secrets, "a"):          true,
		apierrors.NewForbidden(secrets, "a", io.EOF): false,
		fromProxy: false,
		io.EOF:    false,
	} {
		if got := resolveSource(t.Context(), liveAPI{getErr: err}, kata.Ref{}); got.missing() != want || got.available() {
			t.Errorf("%v: got %+v", err, got)
		}
	}
}
