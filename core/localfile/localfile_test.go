package localfile_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/core/localfile"
)

func TestWriteFile_isPrivate(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.WriteFile(dir+"/public", nil, 0o644), os.Chmod(dir+"/public", 0o644)); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{dir + "/new", dir + "/public"} {
		if err := localfile.WriteFile(t.Context(), name, []byte("key")); err != nil {
			t.Fatal(err)
		}

		info, statErr := os.Stat(name)
		content, readErr := localfile.ReadFile(t.Context(), name)

		if err := errors.Join(statErr, readErr); err != nil {
			t.Fatal(err)
		}

		if info.Mode() != 0o600 || string(content) != "key" {
			t.Errorf("%s has the mode %s and the content %q", name, info.Mode(), content)
		}
	}
}

func TestReadEntry_refusesWhatMayNeverEnd(t *testing.T) {
	dir := t.TempDir()

	err := errors.Join(
		syscall.Mkfifo(dir+"/pipe", 0o600),
		os.WriteFile(dir+"/large", nil, 0o600),
		os.Truncate(dir+"/large", localfile.MaxFile+1),
	)
	if err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]string{
		dir:              "the path is a directory",
		dir + "/pipe":    "the path is a pipe",
		dir + "/large":   "the file is larger than 16 MiB",
		dir + "/missing": "no such file",
		"/dev/zero":      "the path is neither",
	} {
		if _, err := localfile.ReadEntry(t.Context(), path); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", path, err, want)
		}
	}
}

func TestReadInput_truncatesNothing(t *testing.T) {
	if data, err := localfile.ReadInput(t.Context(), "-", rand.Reader); err == nil {
		t.Errorf("endless input gave %d bytes", len(data))
	}
}

func TestReadInput_endsWithItsContext(t *testing.T) {
	silent, writer := io.Pipe()
	defer func() { _ = writer.Close() }()

	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if _, err := localfile.ReadInput(ctx, "-", silent); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestIsDocument(t *testing.T) {
	for name, want := range map[string]bool{"a.yaml": true, "a.yml": true, "a.json": true, ".a.yaml": false, "a.yaml~": false} {
		if got := localfile.IsDocument(name); got != want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestWriteFile_writesThroughNoLink(t *testing.T) {
	for name, link := range map[string]func(string, string) error{"symlink": os.Symlink, "hard link": os.Link} {
		dir := t.TempDir()

		err := errors.Join(
			os.WriteFile(dir+"/other", nil, 0o600),
			link(dir+"/other", dir+"/key"),
			localfile.WriteFile(t.Context(), dir+"/key", []byte("key")),
		)
		if err != nil {
			t.Fatal(err)
		}

		if got, err := os.ReadFile(dir + "/other"); len(got) > 0 || err != nil {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestListDocuments_takesNoUnreadableSubfolderForAnEmptyOne(t *testing.T) {
	for _, target := range []string{"nowhere", "."} {
		dir := t.TempDir()
		if err := os.Symlink(target, dir+"/web"); err != nil {
			t.Fatal(err)
		}

		if files, err := localfile.ListDocuments(dir); err == nil {
			t.Errorf("a symlink to %s: got %q", target, files)
		}
	}
}

func TestListDocuments_skipsContentAndHiddenFolders(t *testing.T) {
	dir := t.TempDir()

	for _, folder := range []string{"/web", "/files", "/.github"} {
		if err := errors.Join(os.Mkdir(dir+folder, 0o700), os.WriteFile(dir+folder+"/a.yaml", nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	if files, err := localfile.ListDocuments(dir); err != nil || strings.Join(files, " ") != dir+"/web/a.yaml" {
		t.Errorf("got %q, %v", files, err)
	}
}

func TestIsWithin(t *testing.T) {
	for path, want := range map[string]bool{"/site": true, "/site/web": true, "/site2": false, "/": false, "": false} {
		if got := localfile.IsWithin(path, "/site"); got != want || localfile.IsWithin(path, "") {
			t.Errorf("%q: wrong result", path)
		}
	}
}
