package controller

import (
	"context"
	"io"
	"testing"

	"github.com/google/go-cmp/cmp"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

func TestDeletion_theLastVersionDecidesWhetherItPrunes(t *testing.T) {
	for _, prune := range []bool{true, false} {
		nc := v1alpha1.NodeConfig{
			ObjectMeta: metav1.ObjectMeta{Name: "a", UID: "uid"},
			Spec:       v1alpha1.NodeConfigSpec{Prune: true},
		}

		c := rollout.Cluster{Policy: &v1alpha1.RolloutPolicy{}, Configs: []v1alpha1.NodeConfig{nc}}
		c.Policy.Status = rollout.Decide(c).Status

		// No reconcile sees this version.
		nc.Spec.Prune = prune

		var d pruneOptOuts
		d.record(event.DeleteEvent{Object: &nc})

		c.Configs = nil
		c.Deletions = d.overrule(map[types.UID]bool{"uid": true}, c.Policy.Status.Prunable)

		if got := rollout.Decide(c).Status.Prunable; (len(got) > 0) != prune {
			t.Errorf("prune is %t: got %v", prune, got)
		}
	}
}

// onlyCRD is an API server without NodeConfigs. It has no CRD for them if crd is nil.
type onlyCRD struct{ crd *metav1.ObjectMeta }

func (onlyCRD) List(context.Context, client.ObjectList, ...client.ListOption) error { return nil }

func (o onlyCRD) Get(_ context.Context, key client.ObjectKey, obj client.Object, _ ...client.GetOption) error {
	if o.crd == nil {
		return apierrors.NewNotFound(schema.GroupResource{}, key.Name)
	}

	obj.(*metav1.PartialObjectMetadata).ObjectMeta = *o.crd

	return nil
}

func TestDeletion_ofTheCRDIsNotOnPurpose(t *testing.T) {
	before := metav1.Unix(1, 0)
	after := metav1.Unix(3, 0)
	vanished := []v1alpha1.Prunable{{UID: "uid", CreationTime: metav1.Unix(2, 0)}}

	tests := []struct {
		name string
		crd  *metav1.ObjectMeta
		want bool
	}{
		{"installed", &metav1.ObjectMeta{CreationTimestamp: before}, true},
		{"being deleted", &metav1.ObjectMeta{CreationTimestamp: before, DeletionTimestamp: &after}, false},
		{"deleted", nil, false},
		{"installed again", &metav1.ObjectMeta{CreationTimestamp: after}, false},
	}

	for _, tt := range tests {
		got, err := explainDeletions(t.Context(), onlyCRD{tt.crd}, vanished)
		if onPurpose, known := got["uid"]; err != nil || !known || onPurpose != tt.want {
			t.Errorf("%s: got %v, %v", tt.name, got, err)
		}
	}
}

// liveAPI has the CRD and a NodeConfig that the cache lacks.
type liveAPI struct {
	listErr error
	getErr  error
}

func (a liveAPI) List(_ context.Context, list client.ObjectList, _ ...client.ListOption) error {
	list.(*metav1.PartialObjectMetadataList).Items = []metav1.PartialObjectMetadata{{ObjectMeta: metav1.ObjectMeta{UID: "live"}}}
	return a.listErr
}

func (a liveAPI) Get(context.Context, client.ObjectKey, client.Object, ...client.GetOption) error {
	return a.getErr
}

func TestDeletion_needsTheWordOfTheAPIServer(t *testing.T) {
	for api, want := range map[liveAPI]map[types.UID]bool{{}: {"gone": true}, {listErr: io.EOF}: nil, {getErr: io.EOF}: nil} {
		got, err := explainDeletions(t.Context(), api, []v1alpha1.Prunable{{UID: "live"}, {UID: "gone"}})

		if !cmp.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%+v: got %v, %v", api, got, err)
		}
	}
}

func TestDeletion_remembersEachWithdrawnConsent(t *testing.T) {
	var d pruneOptOuts

	for uid, spec := range map[types.UID]v1alpha1.NodeConfigSpec{
		"a": {Prune: true, Suspend: true},
		"b": {Prune: true, Mode: v1alpha1.ModeAudit},
	} {
		d.record(event.DeleteEvent{Object: &v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{UID: uid}, Spec: spec}})
	}

	got := d.overrule(nil, []v1alpha1.Prunable{{UID: "a"}, {UID: "b"}, {UID: "c"}})
	if !cmp.Equal(got, map[types.UID]bool{"a": false, "b": false}) {
		t.Errorf("got %v", got)
	}
}
