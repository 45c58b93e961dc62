package manager_test

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	jailimage "github.com/tlspu/keel/backends/jail/image"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
)

func (f *fixture) setRepository(location string) {
	values := map[string]string{apijail.RepositoryKey: location, apijail.PasswordKey: "hunter2"}
	f.do(f.manager.RecordSecret(f.Context(), secretDoc(values)))
}

func backedUp(s *apijail.Spec) { s.Volumes[0].Backup = apijail.Backup{Secret: "db", Every: "1h"} }

func TestBackups_areDeclaredWhileTheJailUsesTheVolume(t *testing.T) {
	f := newFixture(t)
	declared := func() []volume.DeclaredBackup { return f.manager.VolumeOptions().Jails.List()[0].Backups }

	f.setRepository("/etc")
	f.says(f.manager.Record(t.Context(), spec("web", backedUp)), "--allow-backup-path")

	f.setRepository("rest:https://example.org/")
	f.do(f.manager.Record(t.Context(), spec("web", backedUp)))
	f.equal("backups before the start", len(declared()), 0)

	f.do(f.manager.Volumes.Admission.PromoteEmpty(t.Context(), "web-data"))

	// Each backup refuses this.
	f.setRepository("/etc")
	f.settle()
	f.equal("repository", string(declared()[0].Values[apijail.RepositoryKey]), "/etc")

	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.equal("backups during the deletion", len(declared()), 0)
}

func TestFence_keepsJailsOffTheVolume(t *testing.T) {
	runLive(t, func(l *live) {
		move := volume.Move{ID: "1", Volumes: []string{"old", "gone"}}
		l.do(l.manager.Volumes.Moves.Fence(l.Context(), move))

		l.says(l.manager.Record(l.Context(), spec("db", withVolumes("old"))), "part of a move")
		l.says(l.manager.CheckDeparture(l.Context(), move), "part of a move")
		l.applyWith("web", withVolumes("gone"))

		l.do(l.manager.Volumes.Moves.Keep(l.Context(), move))
		l.applyWith("db", withVolumes("old"))

		_, err := l.manager.Stop(l.Context(), "db")
		l.do(err)
		l.says(l.manager.CheckDeparture(l.Context(), move), "jail db is stopped")
	})
}

// readOnlyMounts notes how each source was last mounted.
type readOnlyMounts struct {
	driver.Mounts

	readOnly map[string]bool
}

func (m readOnlyMounts) Mount(ctx context.Context, source, root, path string, readOnly bool) error {
	m.readOnly[source] = readOnly

	return m.Mounts.Mount(ctx, source, root, path, readOnly)
}

func TestCopies_touchNothingOfTheOriginal(t *testing.T) {
	for status, want := range map[string]string{"0": "<nil>", "1": "still fails"} {
		synctest.Test(t, func(t *testing.T) {
			readOnly := map[string]bool{}

			f := newFixture(t)
			f.wrap = func(d *driver.Driver) { d.Mounts = readOnlyMounts{d.Mounts, readOnly} }
			f.allowed = func(p *permission.Policy) { p.Devices = []string{"/dev/fuse"} }
			f.start()
			f.setRepository("rest:https://example.org/")
			f.do(f.machine.Driver().Datasets.Create(t.Context(), "tank/keel/volumes/web-data", 0, nil))

			f.up("web", func(s *apijail.Spec) {
				backedUp(s)
				s.Devices = []apijail.Device{{HostPath: "/dev/fuse"}}
				s.Volumes = append(s.Volumes, apijail.Volume{Name: "usr", MountPath: "/host", HostPath: "/usr", ReadOnly: true})
				s.ReadinessProbe = &apijail.Probe{Exec: &apijail.ExecAction{Command: []string{"/exit", status}}}
			})

			// A copy with the device would be refused.
			f.allowed = nil
			f.start()
			clear(readOnly)

			before := f.contents()
			copies := f.manager.VolumeOptions().Copies

			first, err := copies.Prepare("web")
			f.do(err)
			f.do(first.StartOn(t.Context(), "web-data", t.TempDir(), false))

			withCopy := f.contents()

			drill, err := copies.PrepareDrill(t.Context(), "web")
			f.do(err)

			var restored []string

			fill := func(dir string) error {
				restored = append(restored, dir)
				return nil
			}

			failures, err := drill.Run(t.Context(), map[string]volume.Filler{"web-data": fill}, time.Minute)
			f.do(err)
			f.says(failures["web"], want)

			f.equal("restores", len(restored), 1)
			f.equal("the host's files are read-only", readOnly["/usr"], true)
			f.equal("host after the drill", f.contents(), withCopy)

			f.do(copies.RemoveAll(t.Context()))
			f.equal("host", f.contents(), before)
		})
	}
}

// withImageVolume returns a host whose jail web has the VOLUME /cache in its root, and has written to that if
// written says so.
func withImageVolume(t *testing.T, written func(*fixture) bool, edits ...func(*apijail.Spec)) *fixture {
	f := newFixture(t)
	f.wrap = func(d *driver.Driver) {
		d.FindChanged = func(context.Context, string, string, string, []string) (string, error) {
			if written(f) {
				return "/cache/rows", nil
			}

			return "", nil
		}

		d.CopyDirectory = func(_ context.Context, root, _, to, _ string) error {
			return os.WriteFile(to+"/rows", []byte(root), 0o600)
		}
	}

	rec := record.Record{
		Phase:   record.Creating,
		Version: record.Version{Spec: spec("web", func(s *apijail.Spec) { s.Image = "example.org/app:1" }), Image: &jailimage.Image{Digest: "sha256:1", Volumes: []string{"/cache"}}},
	}

	for _, edit := range edits {
		edit(&rec.Spec.Spec)
	}

	f.do(f.machine.AddImage(t.Context(), pool+"/keel/"+rec.Image.ID()))
	f.do(f.store().Save(t.Context(), &rec))
	f.start()
	f.settle()
	f.running("web", true)

	return f
}

func TestImageVolume_onlyLeavesTheRootForAVolume(t *testing.T) {
	b := withImageVolume(t, func(*fixture) bool { return true })

	b.says(b.manager.CheckDeparture(t.Context(), volume.Move{Volumes: []string{"web-data"}}), "would lose its data")
	b.says(b.manager.RecordRecreate(t.Context(), spec("web", nil)), "would delete its data")

	b.do(b.manager.RecordRecreate(t.Context(), spec("web", withVolumes("cache"))))
	b.settle()
	b.equal("source of the volume", b.content("cache"), []string{"/tank/keel/jails/web"})
}

func TestImageVolume_thatCouldStillBeWrittenPreventsAMove(t *testing.T) {
	move := volume.Move{Volumes: []string{"web-data"}}
	never := func(*fixture) bool { return false }

	b := withImageVolume(t, never)
	b.says(b.manager.CheckDeparture(t.Context(), move), "would lose what it writes to /cache")

	for name, remedy := range map[string]func(*apijail.Spec){
		"a tmpfs":          func(s *apijail.Spec) { s.Tmpfs = []apijail.Tmpfs{{MountPath: "/cache"}} },
		"a volume":         func(s *apijail.Spec) { s.Volumes[0].MountPath = "/cache" },
		"a read-only root": func(s *apijail.Spec) { s.SecurityContext.ReadOnlyRootFilesystem = true },
	} {
		t.Run(name, func(t *testing.T) {
			b := withImageVolume(t, never, remedy)
			b.do(b.manager.CheckDeparture(t.Context(), move))
		})
	}
}

func TestImageVolume_thatIsWrittenDuringTheStopKeepsItsRoot(t *testing.T) {
	b := withImageVolume(t, func(f *fixture) bool { return !f.has("jail keel-web alive=true") })
	root := b.machine.Serial("tank/keel/jails/web")

	b.do(b.manager.RecordRecreate(t.Context(), spec("web", nil)))
	b.settle()
	b.settle()

	b.running("web", true)
	b.equal("root", b.machine.Serial("tank/keel/jails/web"), root)
}

func TestVolumeBlocked_stopsNothingAndStartsNothing(t *testing.T) {
	for name, change := range map[string]func(*fixture) error{
		"a restart": func(f *fixture) error { return f.manager.RecordPhase(f.Context(), "web", record.Restarting) },
		"a new root": func(b *fixture) error {
			return b.manager.RecordRecreate(b.Context(), spec("web", func(s *apijail.Spec) { s.Volumes[0].MountPath = "/other" }))
		},
		"an exit": func(b *fixture) error { return b.machine.MarkExited(b.Context(), "keel-web", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			b := newFixture(t)
			b.up("web", nil)
			b.do(os.WriteFile(b.dir+"/web-data.volume.json", nil, 0o600))
			b.pass(time.Minute)
			b.ok("web")

			b.do(change(b))
			b.pass(time.Minute)
			b.pass(time.Minute)
			b.fails("web", "is damaged")
			b.running("web", name != "an exit")
		})
	}
}

func TestAdmission_needsNoProbeForABackupThatIsNeverVerified(t *testing.T) {
	f := newFixture(t)
	f.setRepository("rest:https://example.org/")

	err := f.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) {
		backedUp(s)
		s.Volumes[0].Backup.VerifyEvery = apijail.VerifyNever
	}))
	if err != nil {
		t.Error(err)
	}
}

func TestAdmission_refusesWhatWouldFailLater(t *testing.T) {
	f := newFixture(t)
	f.setRepository("rest:https://example.org/")

	f.says(f.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) {
		backedUp(s)
		s.Volumes[0].Backup.Dump = &apijail.Dump{Command: []string{"dump"}, Restore: []string{"load"}}
	})), "has no readinessProbe")

	f.says(f.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) {
		for port := 33000; port < 65535; port += 4000 {
			s.Ports = append(s.Ports, apijail.Port{ContainerPort: port, HostPort: port})
		}
	})), "choose lower host ports")
}

func TestVolume_isCreatedForTwoMounts(t *testing.T) {
	f := newFixture(t)
	f.start()

	f.do(f.manager.RecordRecreate(t.Context(), spec("web", func(s *apijail.Spec) {
		withVolumes("data")(s)
		s.ExtraMounts = []apijail.ExtraMount{{Name: s.Volumes[0].Name, MountPath: "/again"}}
	})))

	f.settle()
	f.running("web", true)
}
