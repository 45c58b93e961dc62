package access

import (
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/hosttest"
)

func TestCheckDraft(t *testing.T) {
	const keysCommand = "AuthorizedKeysCommand /usr/bin/keys\n"

	gone := host.Fingerprint{Absent: true}
	plain := host.Fingerprint{Mode: 0o644}

	for name, tt := range map[string]struct {
		before  map[string]string
		path    string
		state   host.Fingerprint
		text    []byte
		refused bool
	}{
		"another key":            {nil, hosttest.Keys, plain, []byte(hosttest.Key(3)), false},
		"no key":                 {nil, hosttest.Keys, gone, nil, true},
		"no account":             {nil, "/etc/passwd", plain, []byte("root:x:0:0::/root:/bin/sh\n"), true},
		"no sshd":                {nil, SSHDProgram, gone, nil, true},
		"no shell":               {nil, "/bin/sh", gone, nil, true},
		"sudo is not setuid":     {nil, SudoProgram, host.Fingerprint{Mode: 0o755}, nil, true},
		"sshd cannot run":        {nil, SSHDProgram, plain, nil, true},
		"a shell only for root":  {nil, "/bin/sh", host.Fingerprint{Mode: 0o750}, nil, true},
		"others write a rule":    {nil, "/etc/sudoers.d/admins", host.Fingerprint{Mode: 0o442}, nil, true},
		"nologin":                {nil, "/etc/nologin", plain, []byte{}, true},
		"a writable rule":        {nil, "/etc/sudoers.d/admins", host.Fingerprint{Mode: 0o666}, nil, true},
		"a rule of a user":       {nil, "/etc/sudoers.d/admins", host.Fingerprint{Mode: 0o440, UID: 4711}, nil, true},
		"a typo in sudoers":      {nil, "/etc/sudoers", plain, []byte("ops ALL=(ALL;ALL) NOPASSWD:ALL\nops ALL=NOPASSWD:ALL,"), true},
		"a later denial":         {nil, "/etc/sudoers.d/z", plain, []byte("ops ALL=(ALL) NOPASSWD: !ALL"), true},
		"all other users":        {nil, config, plain, []byte("Match User *,!ops\nForceCommand internal-sftp"), false},
		"all other groups":       {nil, config, plain, []byte("Match Group *,!sudo\nForceCommand internal-sftp"), false},
		"all but another":        {nil, config, plain, []byte("Match Group *,!adm\nForceCommand internal-sftp"), true},
		"more keys for some":     {nil, config, plain, []byte("Match Address 10.*\nAuthorizedKeysFile /etc/keys/%u %h/.ssh/authorized_keys"), false},
		"other keys for some":    {nil, config, plain, []byte("Match Address 10.*\nAuthorizedKeysFile /etc/keys/%u"), true},
		"keys only for some":     {nil, config, plain, []byte("AuthorizedKeysFile none\nMatch Address 10.*\nAuthorizedKeysFile .ssh/authorized_keys"), true},
		"no attempts":            {nil, config, plain, []byte("MaxAuthTries 0"), true},
		"a revoked key":          {nil, config, plain, []byte("RevokedKeys " + hosttest.Keys), true},
		"only loopback":          {nil, config, plain, []byte("ListenAddress 127.0.0.1"), true},
		"a closed /home":         {nil, "/home", host.Fingerprint{Mode: fs.ModeDir | 0o750}, nil, os.Geteuid() == 0},
		"unknown afterwards":     {nil, "/etc/passwd", gone, nil, true},
		"certain, then doubtful": {map[string]string{config: keysCommand}, hosttest.Keys, gone, nil, true},
		"doubtful, then not":     {map[string]string{config: keysCommand, hosttest.Keys: ""}, "/etc/sudoers", gone, nil, true},
		"doubtful, then no sudo": {map[string]string{config: keysCommand, hosttest.Keys: ""}, SudoProgram, gone, nil, true},
		"doubtful all along":     {map[string]string{config: keysCommand, hosttest.Keys: ""}, "/etc/motd", gone, nil, false},
		"nobody had sudo":        {map[string]string{"/etc/sudoers": ""}, SSHDProgram, gone, nil, false},
		"su, and then no key":    {map[string]string{"/etc/sudoers": "", "/etc/shadow": "root:$y$x:1::::::\n", "/home/dana/.ssh/authorized_keys": ""}, hosttest.Keys, gone, nil, true},
		"but su worked":          {map[string]string{"/etc/sudoers": "", "/etc/shadow": "root:$y$x:1::::::\n"}, SSHDProgram, gone, nil, true},
	} {
		h := hosttest.New(t)

		for _, program := range []string{SSHDProgram, SudoProgram, "/bin/sh"} {
			h.Write(program, "")
			h.Must(os.Chmod(h.Root+program, fs.ModeSetuid|0o755))
		}

		for file, text := range tt.before {
			h.Write(file, text)
		}

		draft := host.NewDraft(&h.Tree.View)
		draft.Stage(tt.path, tt.state, tt.text)

		if err := CheckDraft(&h.Tree.View, draft, time.Now()); (err != nil) != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestAdministrators(t *testing.T) {
	for name, tt := range map[string]struct {
		files tree
		home  metadata
		want  int
	}{
		"root and ops":              {want: 2},
		"root needs no sudo":        {files: tree{"etc/sudoers": ""}, want: 1},
		"nor does nologin stop it":  {files: tree{"etc/nologin": ""}, want: 1},
		"su is only a last resort":  {files: tree{"etc/sudoers": "", "etc/shadow": "root:$y$x:1::::::\n"}, want: 1},
		"root may have a key":       {files: tree{config: "UsePAM yes\nAuthorizedKeysCommand /keys", rootKeys: ""}, want: 2},
		"only SFTP":                 {files: tree{config: "UsePAM yes\nForceCommand internal-sftp"}},
		"an entry is truncated":     {files: tree{"etc/passwd": rootEntry + "ops:x:1000:1000\n"}, want: 1},
		"only root enters /home":    {home: metadata{0o750, 0, 0}, want: 1},
		"a group may enter it":      {home: metadata{0o750, 0, 27}, want: 2},
		"the group cannot enter it": {home: metadata{0o700, 0, 27}, want: 1},
	} {
		m := newMachine(tt.files)
		m.metadata["home"] = tt.home

		if got := m.read(t).Administrators(); len(got) != tt.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestCheckTransition_rootIsEnough(t *testing.T) {
	if err := newMachine().read(t).CheckTransition(newMachine(tree{opsKeys: ""}).read(t)); err != nil {
		t.Error(err)
	}
}

func TestCheckTransition_namesTheLossOfSudo(t *testing.T) {
	before := newMachine(tree{rootKeys: ""}).read(t)

	err := before.CheckTransition(newMachine(tree{rootKeys: "", "etc/sudoers": ""}).read(t))
	if err == nil || !strings.Contains(err.Error(), "could no longer become root") {
		t.Errorf("got %v", err)
	}
}
