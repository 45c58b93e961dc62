package controlplane

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/backup"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const exportTimeout = 25 * time.Second

// exportSocket returns where a running control plane serves its store to keel cluster export. An export contains the
// CA's key, with which anyone can make certificates that no revocation ends, so the API must never serve one.
func (s storeSettings) exportSocket() string { return filepath.Join(s.StateDir, "run", "export") }

// serveExports adds the export socket to web. A control plane without that socket still serves its cluster.
func (s *server) serveExports(web *daemon.Server) {
	listener, err := listenPrivately(s.settings.exportSocket())
	if err != nil {
		s.env.Log.Error("keel cluster export will only work while this control plane is stopped", "err", err)
		return
	}

	web.Add("state-dir", listener, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		data, err := export(req.Context(), s.db)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}

		s.env.Log.Info("exporting the store")
		_, _ = w.Write(data) // the client verifies the checksum
	}))
}

// listenPrivately opens a socket in a directory of its own, which other users cannot enter.
func listenPrivately(path string) (net.Listener, error) {
	if err := makeDir(filepath.Dir(path)); err != nil {
		return nil, err
	}

	// A control plane that was killed leaves its socket behind.
	err := os.Remove(path) //nolint:forbidigo // a socket, not a file
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	return net.Listen("unix", path)
}

// export returns the content of the file that keel cluster export writes.
func export(ctx context.Context, db store.Store) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, exportTimeout)
	defer cancel()

	records, err := db.Read(ctx)
	if err != nil {
		return nil, err
	}

	if records[state.CAKey] == nil || records[state.RestoringKey] != nil {
		return nil, errors.New("the store is empty, or holds an interrupted restore: check the settings of the store")
	}

	return archiveOf(records).Encode()
}

func archiveOf(records map[string][]byte) backup.Archive {
	archive := backup.Archive{Records: map[string]json.RawMessage{}}
	for key, data := range records {
		archive.Records[key] = data
	}

	return archive
}

func exportStore(ctx context.Context, env plugin.Env, set storeSettings) error {
	if len(env.Args) != 1 {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify one file to write: keel cluster export FILE")}
	}

	data, err := set.fetchExport(ctx)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: run this command as root on the host of a control plane", err)
	}
	if err != nil {
		return err
	}

	if _, err := backup.Decode(data); err != nil {
		return err
	}

	return localfile.WriteFile(ctx, env.Args[0], data)
}

// fetchExport asks the running control plane, which holds the lock of an embedded store. If no control plane runs,
// fetchExport opens the store itself.
func (s storeSettings) fetchExport(ctx context.Context) ([]byte, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", s.exportSocket())
	if err == nil {
		return requestExport(ctx, conn)
	}

	// Opening the store would create an empty one.
	if _, err := os.Stat(s.location()); err != nil && s.Store == "bolt" {
		return nil, err
	}

	db, err := s.open()
	if err != nil {
		return nil, err
	}
	defer db.Close() //nolint:errcheck // nothing was written

	return export(ctx, db)
}

func requestExport(ctx context.Context, conn net.Conn) ([]byte, error) {
	defer conn.Close() //nolint:errcheck // the response was read

	ctx, cancel := context.WithTimeout(ctx, 2*exportTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://keel/", nil)
	if err != nil {
		return nil, err
	}

	transport := http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}

	res, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // read-only

	data, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		return nil, errors.New(strings.TrimSpace(string(data)))
	}

	return data, err
}

func readArchive(path string) (backup.Archive, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return backup.Archive{}, err
	}

	return backup.Decode(data)
}

func importStore(ctx context.Context, env plugin.Env, set storeSettings) error {
	if len(env.Args) != 1 {
		return &report.ExitError{Code: report.ExitUsage, Err: errors.New("specify one file from keel cluster export")}
	}

	archive, err := readArchive(env.Args[0])
	if err != nil {
		return report.Invalid(fmt.Errorf("read %s: %w", env.Args[0], err))
	}

	db, err := set.open()
	if err != nil {
		return err
	}
	defer db.Close() //nolint:errcheck // commits are durable

	err = archive.Restore(ctx, db, env.Now().Unix(), nil)
	if errors.Is(err, backup.ErrNotEmpty) {
		return fmt.Errorf("%w: import into another --state-dir or --etcd-prefix", err)
	}
	if err != nil {
		return err
	}

	_, _ = fmt.Fprintf(env.Out,
		"Imported %d records into %s. Start the control plane, and check keel get nodes for nodes that await approval.\n",
		len(archive.Records), set.location())

	isSecret := func(key string) bool { return strings.HasPrefix(key, state.SecretPrefix) }
	if slices.ContainsFunc(state.SortedKeys(archive.Records), isSecret) {
		_, _ = fmt.Fprintln(env.Out, "The imported Secrets are encrypted. Before you start the control plane, "+
			"restore their key file: see --secret-key-file.")
	}

	return nil
}
