package kubeclient

import (
	"io"
	"net/http"
	"net/url"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func TestIsObjectNotFound_needsTheWordOfTheAPIServer(t *testing.T) {
	secrets := corev1.Resource("secrets")
	fromProxy := apierrors.NewGenericServerResponse(http.StatusNotFound, "GET", secrets, "a", "", 0, true)

	for err, want := range map[error]bool{
		apierrors.NewNotFound(secrets, "a"):          true,
		apierrors.NewForbidden(secrets, "a", io.EOF): false,
		fromProxy: false,
		io.EOF:    false,
	} {
		if IsObjectNotFound(err) != want || IsSystemic(err) == want {
			t.Errorf("%v: want absent to be %t", err, want)
		}
	}
}

func TestStripURL_keepsOnlyTheCause(t *testing.T) {
	if got := StripURL(&url.Error{URL: "https://hunter2@server", Err: io.EOF}); got.Error() != "EOF" {
		t.Errorf("got %v", got)
	}
}
