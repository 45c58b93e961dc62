// Package confined runs a program such as restic in a sandbox, where it sees only the directories that it has to work
// on, and has limited memory and time.
//
// It guards against files and repositories that mislead or exhaust a program. The program itself is trusted.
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

// MaxTime ends a program whose context has no earlier deadline.
const MaxTime = 12 * time.Hour

// MaxMemory returns the bytes that one program may allocate: a quarter of the host's memory, and at least 1 GiB.
func MaxMemory() uint64 { return max(hostMemory()/4, 1<<30) }

// A Sandbox lists the directories and rights that a confined program gets, besides the host's programs, libraries and
// certificates. Where [Isolates] is false, the program can access all files anyway.
type Sandbox struct {
	// Network is always there on FreeBSD.
	Network bool
	// Privileged adds /proc, and access to all extended attributes, and on FreeBSD to all files. It is for
	// Keel's own program.
	Privileged bool

	shares []share
}

// A share is a file or directory of the host in a sandbox.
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

// Read adds a directory that cannot be changed, and returns its path for the program.
func (s *Sandbox) Read(dir string) string { return s.add(dir, false) }

// Write is like Read, for a directory that can be changed.
func (s *Sandbox) Write(dir string) string { return s.add(dir, true) }

func (s *Sandbox) add(dir string, writable bool) string {
	if !Isolates() {
		// It may be a descriptor of this process.
		return strings.Replace(dir, "/proc/self/", fmt.Sprintf("/proc/%d/", os.Getpid()), 1)
	}

	target := placeOf(dir, len(s.shares))
	s.shares = append(s.shares, share{source: dir, target: target, writable: writable})

	return target
}

// Keep adds a directory under its own path.
func (s *Sandbox) Keep(dir string, writable bool) {
	s.shares = append(slices.Clip(s.shares), share{source: dir, target: dir, writable: writable})
}

// AddToRoot adds a file that cannot be changed, under its base name.
func (s *Sandbox) AddToRoot(file string) {
	s.shares = append(slices.Clip(s.shares), share{source: file, target: "/" + filepath.Base(file)})
}

// Attach runs a command in the sandbox, like a [command.Attacher]. For its memory, see [Limited] and [LimitSelf].
func (s *Sandbox) Attach(ctx context.Context, c command.Cmd, streams command.Streams) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, MaxTime)
	defer cancel()

	// A Go program then collects its garbage before it reaches the limit.
	c.Env = append(slices.Clip(c.Env), fmt.Sprint("GOMEMLIMIT=", MaxMemory()/2))

	err = s.run(c.Argv, func(argv []string) (err error) {
		c.Argv = argv
		status, err = command.Exec{}.Attach(ctx, c, streams)

		return err
	})

	return status, err
}

// Limited returns a command line that runs another with at most [MaxMemory], or with the caller's lower limit.
func Limited(argv ...string) []string {
	script := fmt.Sprintf(`ulimit %s %d 2>/dev/null; exec "$@"`, memoryOption, (MaxMemory()+reservedMemory)>>10)

	return append([]string{"/bin/sh", "-c", script, "sh"}, argv...)
}
