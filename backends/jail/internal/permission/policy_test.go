package permission

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/hosttest"
)

func TestPolicy_checkSandbox(t *testing.T) {
	allowed := Policy{
		Devices:      []string{"/dev/net/tun", "/dev/dri"},
		Capabilities: []string{"NET_ADMIN"},
		Sysctls:      []string{"net.core.somaxconn", "net.ipv4.*"},
	}

	capability := func(name string) (s apijail.Spec) {
		s.SecurityContext.Capabilities.Add = []string{name}
		return s
	}

	sysctl := func(name string) (s apijail.Spec) {
		s.SecurityContext.Sysctls = []apijail.Sysctl{{Name: name}}
		return s
	}

	device := func(path string) apijail.Spec { return apijail.Spec{Devices: []apijail.Device{{HostPath: path}}} }

	tests := []struct {
		name string
		spec apijail.Spec
		want bool
	}{
		{"an allowed capability", capability("NET_ADMIN"), true},
		{"a default capability", capability("CHOWN"), true},
		{"another capability", capability("NET_RAW"), false},
		{"a sysctl by name", sysctl("net.core.somaxconn"), true},
		{"a sysctl by prefix", sysctl("net.ipv4.conf.all.forwarding"), true},
		{"a longer sysctl", sysctl("net.core.somaxconn2"), false},
		{"an allowed device", device("/dev/net/tun"), true},
		{"a device in an allowed directory", device("/dev/dri/card0"), true},
		{"a longer device", device("/dev/drive"), false},
		{"the directory of an allowed device", device("/dev/net"), false},
	}

	for _, tt := range tests {
		if err := allowed.CheckSandbox(&tt.spec); (err == nil) != tt.want {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}

func TestPolicy_followOnlyTheOperatorsSymlink(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	etc := dir + "/etc"
	srv := dir + "/srv"
	file := etc + "/file"
	link := etc + "/link"

	err = errors.Join(
		os.Mkdir(etc, 0o700),
		os.Mkdir(etc+"/app", 0o700),
		os.Mkdir(srv, 0o700),
		os.WriteFile(file, nil, 0o600),
		os.Symlink(file, link),
		os.Symlink("/", etc+"/root"),
		os.Symlink("../etc/link", etc+"/second"),
		os.Symlink("loop", etc+"/loop"),
		os.Symlink(file, etc+"/app/planted"),
		os.Symlink("app/planted", etc+"/to-app"),
		os.Symlink(file, srv+"/planted"),
		os.Symlink(srv+"/planted", etc+"/to-volume"),
	)
	if err != nil {
		t.Fatal(err)
	}

	const refused = "contains a symlink"

	tests := []struct {
		name    string
		allowed []string
		path    string
		want    string
	}{
		{"named exactly", []string{link}, link, "<nil>"},
		{"to another of the system", []string{etc + "/second"}, etc + "/second", "<nil>"},
		{"in an allowed directory", []string{etc}, link, refused},
		{"named, but a jail could replace it", []string{link, etc}, link, refused},
		{"to one in an allowed directory", []string{etc + "/to-app", etc + "/app"}, etc + "/to-app", refused},
		{"to one in a volume", []string{etc + "/to-volume"}, etc + "/to-volume", refused},
		{"named, but in a volume", []string{srv + "/planted"}, srv + "/planted", refused},
		{"to a directory", []string{etc + "/root"}, etc + "/root", refused},
		{"to itself", []string{etc + "/loop"}, etc + "/loop", "too many links"},
		{"its target", []string{link}, file, "is not allowed"},
	}

	for _, tt := range tests {
		err := Policy{HostPaths: tt.allowed, system: dir}.CheckHostPath(&apijail.Jail{}, apijail.Volume{HostPath: tt.path})
		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.name, err, tt.want)
		}
	}
}

func TestPolicy_Validate(t *testing.T) {
	for setting, invalid := range map[string]Policy{
		"allow-host-path":  {HostPaths: []string{"srv"}},
		"allow-device":     {Devices: []string{"/dev/.."}},
		"allow-capability": {Capabilities: []string{"CAP_NET_ADMIN"}},
		"allow-sysctl":     {Sysctls: []string{"*"}},
	} {
		if err := invalid.Validate(); !strings.HasPrefix(fmt.Sprint(err), setting) {
			t.Errorf("%s: got %v", setting, err)
		}
	}
}

func TestCheckHostPath_exemptsOnlyTheAgentsOwnJail(t *testing.T) {
	for i, m := range []apijail.Metadata{{Name: "ingress"}, {Name: "web"}, {Name: "ingress", Labels: map[string]string{clusterapi.ClusterLabel: "x"}}} {
		if err := new(Policy).CheckHostPath(&apijail.Jail{Metadata: m}, apijail.Volume{HostPath: "/etc"}); (err == nil) != (i == 0) {
			t.Errorf("%v: %v", m, err)
		}
	}
}

func TestPolicy_keepsBackupsInTheirDirectories(t *testing.T) {
	policy := Policy{BackupPaths: []string{"/srv/backups"}}

	for location, allowed := range map[string]bool{
		"/srv/backups/db":           true,
		"rest:https://example.org/": true,
		"/srv/backups2":             false,
		"/srv":                      false,
		"/srv/backups/../../etc":    false,
	} {
		values := apijail.SecretData{apijail.RepositoryKey: []byte(location), apijail.PasswordKey: []byte("x")}

		if _, err := policy.CheckBackup("backups", values); (err == nil) != allowed {
			t.Errorf("%s: got %v", location, err)
		}
	}

	for _, path := range []string{"backups", "/other/../srv/www", "/srv", "/srv/www/backups"} {
		policy := Policy{BackupPaths: []string{path}, HostPaths: []string{"/srv/www"}}
		if policy.Validate() == nil {
			t.Errorf("%s is a valid place for backups", path)
		}
	}
}

func TestCheckHostPath_needsAFileOrADirectory(t *testing.T) {
	for path, want := range map[string]string{"/dev/null": "a regular file", "/dev/missing": "an existing directory"} {
		err := Policy{HostPaths: []string{"/dev"}}.CheckHostPath(&apijail.Jail{}, apijail.Volume{HostPath: path})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
}

func TestHostSource_trustsNoOtherSymlink(t *testing.T) {
	h := hosttest.New(t)
	h.Write("/srv/file", "")
	h.Must(errors.Join(
		os.Symlink("../srv/file", h.Root+"/etc/allowed"),
		os.Symlink("../srv/file", h.Root+"/etc/unlisted"),
		os.Symlink("../srv/dir/shadow", h.Root+"/etc/indirect"),
		os.Symlink("../etc", h.Root+"/srv/dir"),
	))

	p := Policy{HostPaths: []string{h.Root + "/etc/allowed", h.Root + "/etc/indirect"}, system: h.Root}

	for path, want := range map[string]string{"/etc/allowed": "/srv/file", "/etc/unlisted": "/etc/unlisted", "/etc/indirect": "/etc/indirect"} {
		if got := p.HostSource(h.Root + path); got != h.Root+want {
			t.Errorf("%s: got %s", path, got)
		}
	}
}

func TestCheckSandbox_checksEveryEntry(t *testing.T) {
	policy := Policy{Devices: []string{"/dev/null"}, Sysctls: []string{"net.a"}}

	for want, spec := range map[string]apijail.Spec{
		"capability SYS_ADMIN": {SecurityContext: apijail.SecurityContext{Capabilities: apijail.Capabilities{Add: []string{"KILL", "SYS_ADMIN"}}}},
		"sysctl net.b":         {SecurityContext: apijail.SecurityContext{Sysctls: []apijail.Sysctl{{Name: "net.a"}, {Name: "net.b"}}}},
		"device /dev/mem":      {Devices: []apijail.Device{{HostPath: "/dev/null"}, {HostPath: "/dev/mem"}}},
		"device /dev/sda":      {Devices: []apijail.Device{{HostPath: "/dev/sda", MountPath: "/dev/null"}}},
	} {
		if err := policy.CheckSandbox(&spec); !strings.HasPrefix(fmt.Sprint(err), want) {
			t.Errorf("got %v, want a refusal of %s", err, want)
		}
	}
}

func TestCheckHostPath_allowsNothingBesideOrAbove(t *testing.T) {
	policy := Policy{HostPaths: []string{"/srv/www"}}

	for path, want := range map[string]bool{"/srv/www": false, "/srv/www/a": false, "/srv/www2": true, "/srv": true} {
		for _, readOnly := range []bool{false, true} {
			err := policy.CheckHostPath(&apijail.Jail{}, apijail.Volume{HostPath: path, ReadOnly: readOnly})
			if strings.Contains(fmt.Sprint(err), "is not allowed") != want {
				t.Errorf("%s: got %v, want refused %v", path, err, want)
			}
		}
	}
}

func TestIsOutOfReach(t *testing.T) {
	for path, want := range map[string]bool{"/etc/a": true, "/usr/a": true, "/etcd/a": false, "/usr2/a": false, "/etc/../srv/a": false} {
		if got := new(Policy).isOutOfReach(path); got != want {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
}
