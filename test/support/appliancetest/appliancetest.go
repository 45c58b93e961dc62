// Package appliancetest provides fake hosts and table runners for tests of appliance readers.
package appliancetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// Today is the fake current time.
var Today = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)

// Tree maps paths of a host to contents; "-> x" is a symlink to x, "directory" a
// directory.
type Tree map[string]string

// Write creates the tree in a new directory.
func (t Tree) Write(tb testing.TB) string {
	tb.Helper()
	root := tb.TempDir()
	for name, content := range t {
		if err := writeEntry(filepath.Join(root, name), content); err != nil {
			tb.Fatal(err)
		}
	}

	return root
}

// writeEntry creates one entry of a Tree, with its parent directories.
func writeEntry(file, content string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}

	if target, isLink := strings.CutPrefix(content, "-> "); isLink {
		return os.Symlink(target, file)
	}
	if content == "directory" {
		return os.MkdirAll(file, 0o755)
	}

	return os.WriteFile(file, []byte(content), 0o644)
}

// HostAt returns the host with that root. It is live if run is not nil.
func HostAt(tb testing.TB, root string, run command.Runner) observe.Inspector {
	tb.Helper()

	view, err := host.OpenView(root)
	if err != nil {
		tb.Fatal(err)
	}

	tb.Cleanup(func() { _ = view.Close() })

	return observe.Inspector{
		Root:  root,
		Live:  run != nil,
		Files: observe.TextFS{View: view},
		Run:   run,
		Now:   func() time.Time { return Today },
	}
}

// ParseSpec reads a valid document.
func ParseSpec(tb testing.TB, text string) *apispec.Spec {
	tb.Helper()

	v, err := document.ReadOne([]byte(text))
	if err != nil {
		tb.Fatal(err)
	}

	spec, err := apispec.Read(v)
	if err != nil {
		tb.Fatal(err)
	}

	if errs := spec.Validate(); errs != nil {
		tb.Fatal(errs)
	}

	return spec
}

// FormatValue formats the only reading: "kind: reason" for an Unknown, with root replaced by
// ROOT.
func FormatValue(root string, s []observe.Reading) string {
	text := drift.Text(s[0].Value)
	if u, ok := s[0].Value.(drift.Unknown); ok {
		text = u.Kind + ": " + u.Reason
	}

	return strings.ReplaceAll(text, root, "ROOT")
}

// FormatReadings formats readings, one a line: "path value", or "path ? reason".
func FormatReadings(root string, all []observe.Reading) string {
	var b strings.Builder
	for _, r := range all {
		u, ok := r.Value.(drift.Unknown)
		if ok {
			fmt.Fprintf(&b, "%s ? %s", r.Path, u.Reason)
		} else {
			fmt.Fprintf(&b, "%s %s", r.Path, drift.Text(drift.Canon(r.Value)))
		}

		for name, text := range map[string]string{" secret ": r.Secret, " note ": r.Note, " hint ": r.Hint} {
			if text != "" {
				b.WriteString(name + text)
			}
		}

		b.WriteString("\n")
	}

	return strings.ReplaceAll(b.String(), root, "ROOT")
}

// A ReaderCase pairs a file tree with the expected FormatReadings output.
type ReaderCase = struct {
	Name  string
	Files Tree
	Want  string
}

// RunReaderCases runs read against each case on an offline root.
func RunReaderCases(t *testing.T, read func(context.Context, observe.Inspector) []observe.Reading, cases []ReaderCase) {
	t.Helper()

	for _, tt := range cases {
		t.Run(tt.Name, func(t *testing.T) {
			root := tt.Files.Write(t)
			got := FormatReadings(root, read(t.Context(), HostAt(t, root, nil)))
			if diff := cmp.Diff(tt.Want, got); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}

			if strings.Contains(got, "hunter2") {
				t.Errorf("a secret is shown:\n%s", got)
			}
		})
	}
}

// Example returns a host with the example catalog installed, and the example spec. top is
// the path to the root of the repository.
func Example(tb testing.TB, top string) (files Tree, spec string) {
	tb.Helper()

	read := func(name string) string {
		data, err := os.ReadFile(filepath.Join(top, "docs/examples/appliance", name))
		if err != nil {
			tb.Fatal(err)
		}

		return string(data)
	}

	files = Tree{"etc/hostname": "core\n", "etc/hosts": "127.0.0.1 localhost\n127.0.1.1 core\n"}
	for _, name := range []string{"appliances/core", "appliances/web", "overlays/cache", "overlays/wireguard"} {
		files["usr/share/keel/"+name+".yaml"] = read("catalog/" + name + ".yaml")
	}

	for _, unit := range []string{"ssh", "nginx", "redis-server"} {
		files["usr/lib/systemd/system/"+unit+".service"] = ""
	}

	return files, read("instance.yaml")
}

// ProcStat returns the content of /proc/PID/stat for a process without a terminal. started is in clock ticks.
func ProcStat(pid int, name string, parent, started int) string {
	return fmt.Sprintf("%d (%s) S %d 7 7 0 -1 4194560 11 12 13 14 15 16 17 18 20 0 1 0 %d 8724480 900\n",
		pid, name, parent, started)
}
