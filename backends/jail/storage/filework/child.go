package filework

import (
	"bufio"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/imagefs"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/wait"
)

// argument makes every program that contains this package do the job on its standard input, and nothing else.
const argument = "jail-file-worker"

// exitFailed means that the child has written a failure to its standard error.
const exitFailed = 3

func init() { //nolint:gochecknoinits // the child need not wait for the libraries, and tests need no main
	if len(os.Args) != 2 || os.Args[1] != argument {
		return
	}

	err := serve(context.Background(), bufio.NewReaderSize(os.Stdin, bufferSize), os.Stdout) //nolint:forbidigo // this is its main
	if err == nil {
		syscall.Exit(0) // os.Exit would pause for a second under the race detector
	}

	_ = json.NewEncoder(os.Stderr).Encode(failureOf(err)) // the status tells enough

	syscall.Exit(exitFailed)
}

// bufferSize is that of a pipe.
const bufferSize = 64 << 10

// A job is the part of an operation that runs in the child. Its exported fields are sent there.
type job interface {
	do(ctx context.Context, in io.Reader, out io.Writer) error
}

// A request precedes the input of a job.
type request struct {
	Job    job
	Parent int
	Memory uint64
}

func registerJobs() {
	portable := []job{
		exportJob{}, importJob{}, sendJob{}, receiveJob{}, seedJob{}, findJob{}, indexJob{}, surveyJob{},
		clearJob{}, tidyJob{}, rewindJob{}, unpackJob{},
	}

	for _, one := range append(portable, systemJobs()...) {
		gob.Register(one)
	}
}

func serve(ctx context.Context, in *bufio.Reader, out io.Writer) error {
	registerJobs()

	var r request
	if err := gob.NewDecoder(in).Decode(&r); err != nil {
		return err
	}

	if err := confined.LimitSelf(r.Memory); err != nil {
		return err
	}

	// The next agent takes the files over.
	go func() {
		for os.Getppid() == r.Parent {
			_ = wait.Sleep(ctx, 20*time.Millisecond) // it is never cancelled
		}

		syscall.Exit(1)
	}()

	return r.Job.do(ctx, in, out)
}

// A failure is an error that has come from a child.
type failure struct {
	Message string
	Causes  []int // indexes of sentinels
}

// sentinels returns the errors that callers look for.
func sentinels() []error {
	return []error{
		volumefs.ErrBadArchive, storage.ErrNoSpace, storage.ErrBusy, volumefs.ErrOverLimit, syscall.ENOSPC, syscall.EDQUOT,
		imagefs.ErrTooLarge,
	}
}

func failureOf(err error) *failure {
	const kept = 300 // bytes at each end of a message that has a long path

	f := &failure{Message: err.Error()}
	if len(f.Message) > 3*kept {
		f.Message = f.Message[:kept] + "..." + f.Message[len(f.Message)-kept:]
	}

	for i, sentinel := range sentinels() {
		if errors.Is(err, sentinel) {
			f.Causes = append(f.Causes, i)
		}
	}

	return f
}

func (f *failure) Error() string { return f.Message }

func (f *failure) Unwrap() (causes []error) {
	for i, sentinel := range sentinels() {
		if slices.Contains(f.Causes, i) {
			causes = append(causes, sentinel)
		}
	}

	return causes
}
