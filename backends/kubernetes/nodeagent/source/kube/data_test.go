package kube

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
)

// The known state of an object after a sequence of responses.
func TestData_responses(t *testing.T) {
	secrets := schema.GroupResource{Resource: "secrets"}
	down := errors.New("connection refused")
	problem := error(apierrors.NewInternalError(errors.New("etcd")))
	forbidden := error(&kubeclient.ForbiddenError{Text: "grant the permission", Err: apierrors.NewForbidden(secrets, "db", errors.New("no permission"))})
	for _, tt := range []struct {
		name      string
		known     bool
		responses []error
		pending   bool
		refused   bool
		still     bool // the previous state is still known
	}{
		{name: "nothing yet", pending: true},
		{name: "away from the start", responses: []error{down}, pending: true},
		{name: "a problem from the start", responses: []error{problem}, refused: true},
		{name: "forbidden from the start", responses: []error{forbidden}, refused: true},
		{name: "forbidden, and then away", responses: []error{forbidden, down}, pending: true},
		{name: "known", known: true, still: true},
		{name: "known, and then away", known: true, responses: []error{down, down}, still: true},
		{name: "known, and then a problem", known: true, responses: []error{problem, down}, still: true},
		{name: "a server that has just started", known: true, responses: slices.Concat([]error{down}, slices.Repeat([]error{forbidden}, maxDenials-1), []error{nil}), still: true},
		{name: "forbidden once, now and then", known: true, responses: slices.Repeat([]error{forbidden, nil}, maxDenials), still: true},
		{name: "the right was taken away", known: true, responses: slices.Repeat([]error{forbidden}, maxDenials), refused: true},
	} {
		d := &dataStore{changed: func() {}, log: slog.New(slog.DiscardHandler), watches: map[string]*dataWatch{}, modified: map[string]bool{}}
		const key = "Secret default/db"
		w := &dataWatch{err: fmt.Errorf("%s %w", key, source.ErrNotSynced)}
		if tt.known {
			d.store(key, w, &v1alpha1.Data{}, true)
		}
		for _, err := range tt.responses {
			d.onResult(key, w, err)
		}
		pending := errors.Is(w.err, source.ErrNotSynced)
		if pending != tt.pending || (w.err != nil && !pending) != tt.refused || (w.data != nil) != tt.still {
			t.Errorf("%s: %v, %v", tt.name, w.data, w.err)
		}
	}
}

func TestData_onlyFromAllowedNamespaces(t *testing.T) {
	for namespace, allowed := range map[string]bool{"app": true, "app-2": false, "kube-system": false, "": false} {
		watching := false

		d := &dataStore{namespaces: []string{"app"}, watches: map[string]*dataWatch{}}
		d.start = func(kubeclient.Watch) func() {
			watching = true

			return func() { watching = false }
		}

		key := "Secret " + namespace + "/db"
		d.watch([]string{key})

		if _, err := d.find(key); err == nil || errors.Is(err, source.ErrNotSynced) != allowed || watching != allowed {
			t.Errorf("%s: watching is %t, got %v", key, watching, err)
		}

		d.watch(nil)

		if _, err := d.find(key); err == nil || watching {
			t.Errorf("%s, no longer wanted: watching is %t, got %v", key, watching, err)
		}
	}
}

func TestData_isAbsentOnlyOnceSynced(t *testing.T) {
	d := &dataStore{changed: func() {}}
	w := &dataWatch{err: source.ErrNotSynced}

	for _, synced := range []bool{false, true} {
		d.store("Secret app/db", w, nil, synced)

		if (w.err == nil) != synced {
			t.Errorf("synced: %t; got %v", synced, w.err)
		}
	}
}

func TestData_asksForNoMoreThanIsAllowed(t *testing.T) {
	var d dataStore

	if got := d.newWatch("Secret app/db", nil); got.Namespace != "app" || got.Name != "db" {
		t.Errorf("it watches %+v", got)
	}

	if d.checkNamespace("Secret app/db") == nil {
		t.Error("an empty list allows every namespace")
	}
}
