package linux

import (
	"errors"
	"os"
	"slices"
	"testing"
)

func TestPrune_keepsTheLayersThatAnImageMayHave(t *testing.T) {
	l := layers{systemWith(t, "mkdir -p .tmp layers/a layers/b layers/unused base+old volumes+data oci+damaged")}

	if err := l.Stack(t.Context(), namePrefix+"oci/1", []string{"a", "b", "a"}); err != nil {
		t.Fatal(err)
	}

	if err := l.Prune(t.Context()); err == nil || !l.Has("unused") {
		t.Errorf("beside an image with unknown layers: got %v", err)
	}

	err := errors.Join(os.Remove(l.DataDir+"/oci+damaged"), l.Prune(t.Context()))
	if err != nil || l.Has("unused") || !l.Has("a") || !l.Has("b") {
		t.Errorf("the wrong layers are left: %v", err)
	}

	lower, err := l.lowerDirs(namePrefix + "oci/1")
	if !slices.Equal(lower, []string{l.dir("a"), l.dir("b"), l.DataDir + "/oci+1/fs"}) {
		t.Errorf("got %v, %v", lower, err)
	}
}

func TestCreate_leavesNoIncompleteLayer(t *testing.T) {
	l := layers{systemWith(t, "mkdir .tmp layers")}

	err := l.Create(t.Context(), "a", func(string) error { return os.ErrClosed })
	if left, _ := listDir(l.DataDir + tmpDir); !errors.Is(err, os.ErrClosed) || l.Has("a") || len(left) > 0 {
		t.Errorf("got %v, and %v are left", err, left)
	}
}
