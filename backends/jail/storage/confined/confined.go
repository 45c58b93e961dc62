// Package confined runs a program such as restic in a [Sandbox], where the program sees only the directories that it
// has to work on, and has limited memory and time. The main callers are the packages filework and restic.
//
// The sandbox protects against files and repositories that mislead a program or exhaust its resources. The program
// itself is trusted.
package confined

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
)

// MaxTime is how long a confined program may run, unless its context has an earlier deadline.
const MaxTime = 12 * time.Hour

// MaxMemory returns the bytes that one program may allocate: a quarter of the host's memory, and at least 1 GiB.
func MaxMemory() uint64 { return max(hostMemory()/4, 1<<30) }

// A Sandbox lists the directories and rights that a confined program gets, besides the host's programs, libraries and
// certificates. Where [Isolates] is false, the program can access all files anyway.
type Sandbox struct {
	// Network allows network access. On FreeBSD, the program has network access even if this field is false.
	Network bool
	// Privileged mounts /proc, and allows access to all extended attributes. On FreeBSD, it also allows access to all
	// files. It is meant for Keel's own binary.
	Privileged bool

	shares []share
}

// A share is a file or directory of the host that is mounted into a sandbox.
type share struct {
	source   string
	target   string
	writable bool
}

func existingShares(paths ...string) (shares []share) {
	for _, name := range paths {
		if _, err := os.Stat(name); err == nil {
			shares = append(shares, share{source: name, target: name})
		}
	}

	return shares
}

func makeMountPoint(name string, isDir bool) error {
	if isDir {
		return os.MkdirAll(name, 0o700)
	}

	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}

	file, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	return file.Close()
}

// Read shares a directory read-only, and returns the path under which the program sees it.
func (s *Sandbox) Read(dir string) string { return s.add(dir, false) }

// Write is like Read, but lets the program change the directory.
func (s *Sandbox) Write(dir string) string { return s.add(dir, true) }

func (s *Sandbox) add(dir string, writable bool) string {
	if !Isolates() {
		// dir may name a file descriptor of this process, and /proc/self would mean the child instead.
		return strings.Replace(dir, "/proc/self/", fmt.Sprintf("/proc/%d/", os.Getpid()), 1)
	}

	target := placeOf(dir, len(s.shares))
	s.shares = append(s.shares, share{source: dir, target: target, writable: writable})

	return target
}

// Keep shares a directory under the same path that it has on the host.
func (s *Sandbox) Keep(dir string, writable bool) {
	s.shares = append(slices.Clip(s.shares), share{source: dir, target: dir, writable: writable})
}

// AddToRoot shares a file read-only in the root directory of the sandbox, under the file's base name.
func (s *Sandbox) AddToRoot(file string) {
	s.shares = append(slices.Clip(s.shares), share{source: file, target: "/" + filepath.Base(file)})
}

// Attach runs a command in the sandbox, like a [command.Attacher]. It sets no hard memory limit: use [Limited] or
// [LimitSelf] for that.
func (s *Sandbox) Attach(ctx context.Context, c command.Cmd, streams command.Streams) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, MaxTime)
	defer cancel()

	// GOMEMLIMIT makes a Go program collect its garbage before it reaches the hard limit.
	c.Env = append(slices.Clip(c.Env), fmt.Sprint("GOMEMLIMIT=", MaxMemory()/2))

	err = s.run(c.Argv, func(argv []string) (err error) {
		c.Argv = argv
		status, err = command.Exec{}.Attach(ctx, c, streams)

		return err
	})

	return status, err
}

// Limited wraps argv in a shell command that limits its memory to [MaxMemory]. If the shell inherits a lower limit that
// it may not raise, the lower limit remains in force.
func Limited(argv ...string) []string {
	script := fmt.Sprintf(`ulimit %s %d 2>/dev/null; exec "$@"`, memoryOption, (MaxMemory()+reservedMemory)>>10)

	return append([]string{"/bin/sh", "-c", script, "sh"}, argv...)
}
