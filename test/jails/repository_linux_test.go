package jails

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/machine"
)

// A restServer stores restic's repositories in a directory. See "REST Backend" in the references of restic.
type restServer struct {
	url      string
	dir      string
	delay    time.Duration // of each response
	requests atomic.Int64
}

func startRestServer(t testing.TB, network *machine.Switch, delay time.Duration) *restServer {
	const address = "192.0.2.254:8000"

	listener, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}

	// It stands for another machine, so it must not keep the disk of the hosts busy.
	dir := t.TempDir()
	if err := unix.Mount("repository", dir, "tmpfs", 0, "size=75%"); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })

	s := &restServer{url: "rest:http://" + address, dir: dir, delay: delay}

	server := &http.Server{Handler: s, ReadHeaderTimeout: time.Minute}
	t.Cleanup(func() { _ = server.Close() })

	go func() { _ = server.Serve(listener) }()

	return s
}

// secret returns the document of the Secret backups.
func (s *restServer) secret(repository string) string {
	return `{apiVersion: keel/v1, kind: Secret, metadata: {name: backups},
		stringData: {RESTIC_REPOSITORY: "` + s.url + "/" + repository + `/", RESTIC_PASSWORD: change-this-too}}`
}

// variables returns a prefix for scripts.
func (s *restServer) variables(repository string) string {
	return "export RESTIC_REPOSITORY=" + s.url + "/" + repository + "/ RESTIC_PASSWORD=change-this-too HOME=/root TMPDIR=/dev/shm\n"
}

func (s *restServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.requests.Add(1)

	path := filepath.Join(s.dir, filepath.Clean(r.URL.Path))
	err := wait.Sleep(r.Context(), s.delay)

	switch {
	case r.URL.Query().Has("create"):
	case r.Method == http.MethodPost:
		err = s.save(path, r.Body)
	case r.Method == http.MethodDelete:
		err = os.Remove(path)
	case strings.HasSuffix(r.URL.Path, "/"):
		err = listRestFiles(w, path)
	default:
		http.ServeFile(w, r, path)
	}

	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
	}
}

func (s *restServer) save(path string, content io.Reader) error {
	file, err := os.CreateTemp(s.dir, "")
	if err != nil {
		return err
	}

	_, err = io.Copy(file, content)
	if err := errors.Join(err, file.Close(), os.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return err
	}

	return os.Rename(file.Name(), path)
}

func listRestFiles(w http.ResponseWriter, dir string) error {
	entries, _ := os.ReadDir(dir) // it may not exist yet
	files := []map[string]any{}

	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			files = append(files, map[string]any{"name": entry.Name(), "size": info.Size()})
		}
	}

	w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")

	return json.NewEncoder(w).Encode(files)
}
