package linux

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
	"github.com/tlspu/keel/backends/jail/driver/linux/wireguard"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/wait"
)

// system holds what the parts of the driver share.
type system struct {
	Options
	cgroups cgroups
	run     command.Exec

	firewall     *firewall.Firewall
	others       otherFirewallsCache
	tunnel       wireguard.Device
	local        *localServer
	sessions     *sessions
	runtimes     runtimeFinder
	cgroupParent parentGuard
	restoring    task.Locks // one lock for each entry of restoringDir
	leftovers    []string   // the entries that earlier agents left in tmpDir; Recover removes them
}

// New returns the Linux driver. It creates the driver's directories, and resumes any jails that a killed agent left
// suspended. Only one agent may use the directories at a time.
func New(o Options) (driver.Driver, error) {
	leftovers, err := listDir(o.DataDir + tmpDir)
	if err != nil {
		return driver.Driver{}, err
	}

	dirs := []string{
		o.DataDir + tmpDir, o.DataDir + layersDir,
		o.RunDir + "/jails", o.RunDir + "/mounts", o.RunDir + stagingDir, o.RunDir + viewsDir,
	}

	for _, dir := range dirs {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return driver.Driver{}, err
		}
	}

	// Resolve symlinks, because these paths are compared with the kernel's mount table, which has real paths.
	o.DataDir, err = filepath.EvalSymlinks(o.DataDir)
	if err != nil {
		return driver.Driver{}, err
	}

	o.RunDir, err = filepath.EvalSymlinks(o.RunDir)
	if err != nil {
		return driver.Driver{}, err
	}

	if strings.ContainsAny(o.DataDir, `,:\`) {
		return driver.Driver{}, fmt.Errorf(
			"overlayfs cannot use %s: choose a path without commas, colons and backslashes",
			o.DataDir)
	}

	s := &system{Options: o, cgroups: detectCgroups(), sessions: newSessions(), leftovers: leftovers}
	s.firewall = newFirewall(o.RunDir, s.run)
	s.local = &localServer{system: s}
	layers{s}.removeViews()

	// A test jail shares the cgroups with the agent, which may have paused a jail for a snapshot.
	if o.TestedRuntime == "" {
		s.cgroups.thawAll()
	}

	return driver.Driver{
		OS:                 "linux",
		QuotaNotEnforced:   "the linux driver does not enforce disk quotas",
		UnenforcedLimits:   s.cgroups.unenforced(),
		Jails:              jails{s},
		Datasets:           datasets{s},
		Layers:             layers{s},
		Mounts:             mounts{s},
		Network:            network{s},
		Snapshots:          snapshots{s},
		Quarantine:         quarantine{s},
		Isolate:            network{s}.isolate,
		Signal:             jails{s}.signalCommand,
		ConnectCopies:      quarantine{s}.connect,
		Dial:               new(net.Dialer).DialContext,
		CheckPort:          s.local.checkPort,
		Exposure:           network{s}.exposure,
		RelaysIPv6:         hasIPv6(),
		Directories:        directories{s},
		Beside:             datasets{s}.dir,
		Pause:              jails{s}.whileFrozen,
		CopiesForSnapshots: !volumefs.HasReflinks(s.DataDir),
		SocketMemory:       s.cgroups.socketMemory(),
		LacksInodes:        datasets{s}.lacksInodes,
		Maintain:           s.local.maintain,
		CopyDirectory:      filework.Seed,
		FindChanged:        filework.FindChanged,
		Meter:              meter{s},
		AwaitExit:          jails{s}.awaitExit,
		Narrow:             s.narrow,
		ConfigureCluster:   network{s}.configureCluster,
		ShortenKeepAlive:   shortenKeepAlive,
		IsConnectedTo:      isConnectedTo,
		AvailableMemory:    availableMemory,
		CheckSandbox:       s.admit,
		DescribeHost:       DescribeHost,
		RequireTunnel:      network{s}.requireTunnel,
		NewImage: func(image, _ string) string {
			return "run keel image import " + image + " FILE with a tarball of its root file system"
		},
	}, nil
}

// wrap adds the operation and its object to a non-nil error.
func wrap(err *error, op, object string) {
	if *err != nil {
		*err = fmt.Errorf("%s %s: %w", op, object, *err)
	}
}

// checkAbsent checks that an object does not exist, given the error from looking it up. It returns nil for ErrNotFound,
// ErrExists if the lookup succeeded, and any other error unchanged.
func checkAbsent(lookup error) error {
	switch {
	case lookup == nil:
		return driver.ErrExists
	case errors.Is(lookup, driver.ErrNotFound):
		return nil
	default:
		return lookup
	}
}

// stateFormat returns the version and the size limit of the files in which the driver describes datasets, jails and
// their volumes.
func stateFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 16 << 20}
}

// privateFiles opens files with a plain os.Open. That is safe in the driver's own directories, where nobody else can
// plant a symlink. It is also cheap, which matters because each listing reads hundreds of files.
type privateFiles struct{}

func (privateFiles) Open(path string) (*os.File, error) { return os.Open(path) }

// loadState reads one of the driver's state files. It returns driver.ErrNotFound if the file is missing.
func loadState(path string, into any) error {
	err := stateFormat().Load(privateFiles{}, path, into)
	if statefile.IsMissing(err) {
		return driver.ErrNotFound
	}

	return err
}

func saveState(ctx context.Context, path string, record any) error {
	return stateFormat().SaveFile(ctx, path, record)
}

// writeForRunc atomically writes v as a private JSON file for the OCI runtime, such as config.json.
func writeForRunc(ctx context.Context, path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}

	dir, err := host.OpenTree(filepath.Dir(path))
	if err != nil {
		return err
	}

	_, err = dir.Put(ctx, filepath.Base(path), bytes.NewReader(data), host.Attr{Private: true})
	return errors.Join(err, dir.Close())
}

// startStopPoll returns the polling schedule for waiting until a process starts or exits, which usually takes
// milliseconds.
func startStopPoll() wait.Poll {
	return wait.Poll{Interval: time.Millisecond, MaxInterval: 100 * time.Millisecond, Timeout: 30 * time.Second}
}

// hasType reports whether a path is on a file system with the given magic number.
func hasType(path string, magic int64) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Type == magic
}
