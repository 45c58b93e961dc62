package kataagent

import (
	"context"
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/parts"
)

// Whichever request an outage starts at, there is exactly one restart, and it is recorded
// first.
func TestTarget_apiServerStops(t *testing.T) {
	for _, tt := range changesAfterA() {
		t.Run(tt.what, func(t *testing.T) {
			failed := 0
			for responses := 1; failed == responses-1; responses++ {
				fx := newFixture(t, t.TempDir())
				source("A")(t, fx)
				fx.run(t)
				fx.restarts(t)
				tt.change(t, fx)
				fx.set(t, func(o *objects) { o.Stops = responses })
				recorded := runner{fx.systemd, func(ctx context.Context, next command.Runner, c command.Cmd) ([]byte, error) {
					if _, record := fx.summary(t); !c.Query && !strings.Contains(record, ":pending") {
						t.Errorf("after %d responses: %s, and the record is %s", responses, c, record)
					}
					return next.Run(ctx, c)
				}}
				if res := ensure(t, fx.target(t, &fakeAPI{fixture: fx}, recorded)); res.Err != nil {
					failed++
				}
				ensure(t, fx.target(t, &fakeAPI{fixture: fx}, recorded))
				fx.set(t, func(o *objects) { o.Stops, o.Failing = 0, "" })
				if res := ensure(t, fx.target(t, &fakeAPI{fixture: fx}, recorded)); res.Err != nil {
					t.Errorf("after %d responses, and an outage: %v", responses, res.Err)
				}
				if file, record := fx.summary(t); fx.restarts(t) != 1 || file != tt.file || record != tt.record {
					t.Errorf("after %d responses: file %s, record %s, want %s, %s, and one restart", responses, file, record, tt.file, tt.record)
				}
			}
			if failed < 3 { // the Node, and two records
				t.Errorf("only %d runs failed", failed)
			}
		})
	}
}

// k0s restarts containerd for every inotify event in the directory, so a write must cause
// only one.
func TestTarget_causesOneEvent(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Close(fd) }()
	if _, err := unix.InotifyAddWatch(fd, filepath.Dir(fx.path()), unix.IN_CREATE|unix.IN_MODIFY|unix.IN_MOVE|unix.IN_DELETE); err != nil {
		t.Fatal(err)
	}
	source("A")(t, fx)
	if res := fx.run(t); res.Err != nil {
		t.Fatal(res.Err)
	}
	buf := make([]byte, 4096)
	n, err := unix.Read(fd, buf)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for event := buf[:n]; len(event) > 0; {
		end := unix.SizeofInotifyEvent + binary.NativeEndian.Uint32(event[12:])
		names = append(names, strings.TrimRight(string(event[unix.SizeofInotifyEvent:end]), "\x00"))
		event = event[end:]
	}
	if len(names) != 1 || names[0] != filepath.Base(name) {
		t.Errorf("events of %q, want one of %s", names, filepath.Base(name))
	}
}

// A changed owner is corrected without a restart.
func TestTarget_owner(t *testing.T) {
	parts.Need(t, "root")
	fx := newFixture(t, t.TempDir())
	source("A")(t, fx)
	fx.run(t)
	fx.restarts(t)
	if err := os.Chown(fx.path(), 1, 1); err != nil {
		t.Fatal(err)
	}
	if res := fx.run(t); res.Err != nil || !res.Changed || fx.restarts(t) != 0 {
		t.Errorf("%+v, want a change without a restart", res)
	}
	var info unix.Stat_t
	if err := unix.Stat(fx.path(), &info); err != nil || info.Uid != 0 || info.Gid != 0 {
		t.Errorf("the file belongs to %d:%d, %v", info.Uid, info.Gid, err)
	}
}

// Agents on one node exclude each other, and the lock holder removes stale temporary
// files.
func TestAgent_lock(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	leftover := filepath.Join(fx.dir, "host", directory, ".keel-0123456789abcdef.tmp")
	if err := os.WriteFile(leftover, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	newAgent := func() *agent {
		return &agent{log: slog.New(slog.DiscardHandler), settings: settings{DryRun: true}, tree: fx.target(t, nil, nil).tree}
	}
	synctest.Test(t, func(t *testing.T) {
		unlock, err := newAgent().lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(leftover); !os.IsNotExist(err) {
			t.Errorf("the leftover: %v", err)
		}
		began := time.Now()
		_, err = newAgent().lock(t.Context())
		if err == nil || !strings.Contains(err.Error(), "remove one of their DaemonSets") || time.Since(began) != lockTimeout {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
		unlock()
		if unlock, err = newAgent().lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		unlock()
	})
}
