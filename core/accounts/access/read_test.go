package access

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
)

const (
	key       = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
	config    = "etc/ssh/sshd_config"
	rootKeys  = "root/.ssh/authorized_keys"
	opsKeys   = "home/ops/.ssh/authorized_keys"
	rootEntry = "root:x:0:0::/root:/bin/sh\n"
)

// A tree has the content of files by their relative paths.
type tree map[string]string

type metadata struct {
	mode fs.FileMode
	uid  int
	gid  int
}

// A machine is a host on which root and ops are administrators. Its owners are made up, so that any user
// can run the tests.
type machine struct {
	*host.View
	files      tree
	metadata   map[string]metadata // by default, mode 0755 and root
	unreadable string
}

func newMachine(changes ...tree) machine {
	files := tree{
		"etc/passwd":   rootEntry + "ops:x:1000:1000::/home/ops:/bin/sh\n",
		"etc/group":    "sudo:x:27:ops\nops:x:1000:\n",
		"etc/shadow":   "root:*:1:0:99999:7:::\nops:!:1:0:99999:7:::\n",
		"etc/sudoers":  "%sudo\tALL=(ALL:ALL) NOPASSWD: ALL\n",
		"etc/hostname": "# its name\nblog\n",
		config:         "UsePAM yes\n",
		rootKeys:       key,
		opsKeys:        key,
	}

	for _, change := range changes {
		maps.Copy(files, change)
	}

	return machine{files: files, metadata: map[string]metadata{}}
}

func (m machine) Read(name string, limit int64) ([]byte, error) {
	if name == "/"+m.unreadable {
		return nil, fs.ErrPermission
	}

	return m.View.Read(name, limit)
}

func (m machine) Stat(name string) (host.Info, error) {
	info, err := m.View.Stat(name)
	info.UID = m.metadata[name[1:]].uid
	info.GID = m.metadata[name[1:]].gid

	return info, err
}

func (m machine) source(t *testing.T) Source {
	t.Helper()
	root := t.TempDir()

	for name, content := range m.files {
		file := filepath.Join(root, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644))

		for ; name != "."; name = filepath.Dir(name) {
			err = errors.Join(err, os.Chmod(filepath.Join(root, name), cmp.Or(m.metadata[name].mode, 0o755)))
		}

		if err != nil {
			t.Fatal(err)
		}
	}

	view, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = view.Close() })
	m.View = view

	return Source{Files: m, Now: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)}
}

func (m machine) read(t *testing.T) LoginPolicy {
	t.Helper()

	h, err := Read(m.source(t))
	if err != nil {
		t.Fatal(err)
	}

	return h
}

func TestRead_unreadableIsUnknown(t *testing.T) {
	for _, file := range []string{config, "etc/sudoers", "etc/shadow", "etc/passwd", "etc/group"} {
		m := newMachine()
		m.unreadable = file

		if _, err := Read(m.source(t)); err == nil {
			t.Errorf("no error without %s", file)
		}
	}
}

func TestRead_takesTheFirstEntryOfAName(t *testing.T) {
	h := newMachine(tree{"etc/passwd": "root:x:0:0::/root:/sbin/nologin\n" + rootEntry}).read(t)

	if got := h.Level(h.Accounts["root"]); got != None {
		t.Errorf("root has level %d", got)
	}
}

func TestRead_trustsKeysAsSSHDDoes(t *testing.T) {
	tests := []struct {
		name     string
		path     string
		metadata metadata
		files    tree
		trusted  bool
	}{
		{"private", opsKeys, metadata{0o600, 1000, 1000}, nil, true},
		{"anyone writes", opsKeys, metadata{0o606, 1000, 1000}, nil, false},
		{"without StrictModes", opsKeys, metadata{0o606, 1000, 1000}, tree{config: "StrictModes no"}, true},
		{"its own group writes", opsKeys, metadata{0o660, 1000, 1000}, nil, true},
		{"a shared group writes", opsKeys, metadata{0o660, 1000, 1000}, tree{"etc/group": "users:x:1000:\n"}, false},
		{"another group writes", opsKeys, metadata{0o660, 1000, 27}, nil, false},
		{"another user owns it", opsKeys, metadata{0o644, 1001, 0}, nil, false},
		{"only root reads", opsKeys, metadata{0o640, 0, 0}, nil, false},
		{"its group reads", opsKeys, metadata{0o640, 0, 1000}, nil, true},
		{"only root enters", "home/ops/.ssh", metadata{0o744, 0, 0}, nil, false},
		{"anyone writes the directory", "home/ops/.ssh", metadata{0o757, 1000, 1000}, nil, false},
		{"another group writes the home", "home/ops", metadata{0o775, 1000, 27}, nil, false},
		{"all but its group read", opsKeys, metadata{0o604, 0, 1000}, nil, false},
		{"another user owns the home", "home/ops", metadata{0o755, 1001, 0}, nil, false},
		{"or what is above it", "home", metadata{0o755, 1001, 0}, nil, true},
	}
	for _, tt := range tests {
		m := newMachine(tt.files)
		m.metadata[tt.path] = tt.metadata

		if keys := m.read(t).Accounts["ops"].Keys; (len(keys) > 0) != tt.trusted {
			t.Errorf("%s: got the keys %q", tt.name, keys)
		}
	}
}
