package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// copyTimeout is how long a temporary copy of a jail may take to become ready, unless the request sets another timeout.
const copyTimeout = 5 * time.Minute

// loadDump restores a backup that is a dump, such as the output of pg_dump, into the empty
// directory dir. It starts a temporary copy of the jail with dir as its volume, pipes the dump into
// the declared restore command, and stops the copy. The real jail therefore never sees a
// half-loaded dump.
func (s backupSource) loadDump(ctx context.Context, backup restic.Backup, dir string) error {
	declared := s.declared

	jails := s.store.Jails.List()
	index := slices.IndexFunc(jails, func(jail Jail) bool { return jail.Name == declared.Jail })

	if declared.Dump == nil || index < 0 {
		return jailapi.Conflict.Errorf("backup %s is a dump, and restoring it needs a jail that declares backup.dump "+
			"for volume %s: apply such a jail",
			backup.ShortID(), declared.Volume)
	}

	feed := func(temporary Copy) error {
		return s.repository.ReadDump(ctx, backup, func(ctx context.Context, dump io.Reader) error {
			return s.store.keepingErrors(ctx, declared.Volume, func(stderr io.Writer) error {
				return temporary.Exec(ctx, declared.Dump.Commands().Restore, command.Streams{In: dump, Out: io.Discard, Err: stderr})
			})
		})
	}

	err := s.runCopyOn(ctx, dir, feed)

	// Whatever the restore command wrote to the copy's other volumes has been discarded. Start a second copy to prove
	// that the jail works without that data.
	if err == nil && len(jails[index].Volumes) > 1 {
		err = s.runCopyOn(ctx, dir, func(Copy) error { return nil })
	}

	if err != nil {
		return fmt.Errorf("load backup %s into a copy of jail %s: %w", backup.ShortID(), declared.Jail, err)
	}

	return nil
}

func (s backupSource) runCopyOn(ctx context.Context, dir string, use func(Copy) error) (err error) {
	s.store.copiesInUse.RLock()
	defer s.store.copiesInUse.RUnlock()

	temporary, err := s.store.Copies.Prepare(s.declared.Jail)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, temporary.Remove(context.WithoutCancel(ctx))) }()

	if err := temporary.StartOn(ctx, s.declared.Volume, dir, !hasFiles(dir)); err != nil {
		return err
	}

	if err := temporary.AwaitReady(ctx, copyTimeout); err != nil {
		return err
	}

	if err := use(temporary); err != nil {
		return err
	}

	// The copy has to stop cleanly. If it were killed, data that is only in its memory would be lost.
	if err := temporary.Stop(ctx); err != nil {
		return fmt.Errorf("the copy of the jail has not stopped: %w: check the jail's stopSignal and stopGracePeriod",
			err)
	}

	return nil
}

const errorsSuffix = ".dump-errors"

// keepingErrors calls the given function. If the function fails, keepingErrors saves the end of its error output in a
// private file. The returned error only points to the file, because the output may contain secrets or data.
func (s *store) keepingErrors(ctx context.Context, volume string, run func(stderr io.Writer) error) error {
	var stderr lastOutput

	err := run(&stderr)
	if err == nil || ctx.Err() != nil {
		return err
	}

	if _, saveErr := s.Files.Put(ctx, volume+errorsSuffix, bytes.NewReader(stderr), host.Attr{Private: true}); saveErr != nil {
		return err
	}

	return fmt.Errorf("%w: see %s in the agent's state directory", err, volume+errorsSuffix)
}

// lastOutput keeps the end of what is written to it.
type lastOutput []byte

func (l *lastOutput) Write(p []byte) (int, error) {
	const size = 16 << 10

	*l = append(*l, p...)
	*l = (*l)[max(0, len(*l)-size):]

	return len(p), nil
}

// urlPassword matches the password in a connection string, which may come from a file that Keel does not know.
var urlPassword = regexp.MustCompile(`(?i)(://[^:/\s]*:)\S*@|(password=)\S+`)

// cause returns one line of the output for an error message: the first line that contains "error", or else the first
// line. It masks the sensitive values. Other lines are omitted, because they may quote data.
func (l *lastOutput) cause(sensitive []string) string {
	const maxLength = 300

	// Mask single words, because a value may be a whole configuration file. Mask the longest words first, because one
	// word may contain another.
	words := strings.FieldsFunc(strings.Join(sensitive, " "), func(r rune) bool { return strings.ContainsRune(" \t\r\n=:\"'", r) })
	slices.SortFunc(words, func(a, b string) int { return len(b) - len(a) })

	lines := strings.Split(strings.TrimSpace(string(*l)), "\n")
	namesError := func(line string) bool { return strings.Contains(strings.ToLower(line), "error") }
	cause := lines[max(0, slices.IndexFunc(lines, namesError))]

	for _, word := range words {
		cause = strings.ReplaceAll(cause, word, "***")
	}

	cause = urlPassword.ReplaceAllString(strings.TrimSpace(cause), "$1$2***")

	return document.Printable(document.Cut(cause, maxLength))
}

// CheckDump rejects a backup with a dump if the jail has a writable hostPath that is not managed. Dumps are loaded in a
// temporary copy of the jail, which cannot write to the host, so such a dump might be impossible to restore.
func CheckDump(backup DeclaredBackup, j *apijail.Jail) error {
	for _, v := range j.Spec.Volumes {
		if backup.Dump != nil && !v.IsManaged() && !v.ReadOnly {
			return jailapi.Invalid.Errorf("spec.volumes: a dump is restored in a copy of the jail, "+
				"which cannot write to %s: mount that path read-only, or use a volume", v.HostPath)
		}
	}

	return nil
}
