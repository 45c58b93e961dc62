package host

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// watched is the inotify mask. It is one-shot, so a program that writes constantly causes
// at most one event per check.
const watched = unix.IN_ONESHOT | unix.IN_ONLYDIR | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE |
	unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF

// debounceInterval debounces events, because an editor makes several changes in a row.
const debounceInterval = 200 * time.Millisecond

// A Watch calls Wake shortly after a directory changes. Events can be missed, so callers must also poll. On FreeBSD a
// Watch never calls Wake.
//
// Only one goroutine may use a Watch. Wake runs on a different goroutine.
type Watch struct {
	Wake func()

	fd     int
	events *os.File // wraps fd; nil until the first call of Next
}

// Next arranges for Wake to be called once, at the next change in one of the directories. Call it before each check. If
// a directory cannot be watched, for example because it does not exist, Next returns an error but still watches the
// others.
func (w *Watch) Next(v *View, paths ...string) error {
	if w.events == nil {
		fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
		if err != nil {
			return fmt.Errorf("watch directories: %w", err)
		}

		w.fd = fd
		w.events = os.NewFile(uintptr(fd), "inotify")
		go report(w.events, w.Wake)
	}

	var errs []error
	for _, path := range paths {
		if err := v.watch(w.fd, path); err != nil {
			errs = append(errs, fmt.Errorf("watch %s: %w", path, err))
		}
	}

	return errors.Join(errs...)
}

func (v *View) watch(fd int, path string) error {
	p, err := v.walk(path+"/.", walkOptions{})
	if err != nil {
		return err
	}
	defer p.close()

	_, err = unix.InotifyAddWatch(fd, fmt.Sprintf("/proc/self/fd/%d", p.dir.fd), watched)
	return err
}

// report reads inotify events, and calls wake once for each burst. It returns when events is closed.
func report(events *os.File, wake func()) {
	var pending atomic.Bool
	buf := make([]byte, 4096)
	for {
		if _, err := events.Read(buf); err != nil {
			return
		}

		if !pending.Swap(true) { // later events do not postpone the call
			time.AfterFunc(debounceInterval, func() {
				pending.Store(false)
				wake()
			})
		}
	}
}

// Close stops all watches.
func (w *Watch) Close() {
	if w.events != nil {
		_ = w.events.Close() // nothing was written
		w.events = nil
	}
}
