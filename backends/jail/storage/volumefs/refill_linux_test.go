package volumefs_test

import (
	"testing"

	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/test/support/must"
)

func TestRefill(t *testing.T) {
	from := newVaried(t, t.TempDir())
	outside := t.TempDir()

	dir := t.TempDir()
	shell(t, dir, "mkdir -p .keel-restore-interrupted/content; ln -s "+outside+" link; touch newer link/kept")

	must.NoError(t, volumefs.Refill(t.Context(), dir, from))
	expectSame(t, from, dir)
	shell(t, outside, "test -e kept")
}

func TestMakeHostPath_followsNoSymlink(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "mkdir outside; ln -s outside link; touch file")

	must.NoError(t, volumefs.MakeHostPath(dir+"/a/b"))
	must.NoError(t, volumefs.MakeHostPath(dir+"/file"))

	if volumefs.MakeHostPath(dir+"/link/new") == nil {
		t.Error("it has followed the symlink")
	}

	shell(t, dir, "test -d a/b && test ! -e outside/new")
}
