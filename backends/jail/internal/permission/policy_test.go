package permission

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

func TestPolicy_letsClusterUse(t *testing.T) {
	restricted := Policy{Restrict: RestrictCluster, HostPaths: []string{"/srv"}}

	if !restricted.LetsClusterUse("/srv/shop") || restricted.LetsClusterUse("/root/shop") {
		t.Error("allow-host-path does not decide")
	}

	if !(Policy{Restrict: RestrictNone}).LetsClusterUse("/root/shop") {
		t.Error("an unrestricted cluster is refused")
	}
}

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
		if err := allowed.CheckSandbox(&apijail.Jail{Spec: tt.spec}); (err == nil) != tt.want {
			t.Errorf("%s: got %v", tt.name, err)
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

func TestCheckSandbox_checksEveryEntry(t *testing.T) {
	policy := Policy{Devices: []string{"/dev/null"}, Sysctls: []string{"net.a"}}

	for want, spec := range map[string]apijail.Spec{
		"capability SYS_ADMIN": {SecurityContext: apijail.SecurityContext{Capabilities: apijail.Capabilities{Add: []string{"KILL", "SYS_ADMIN"}}}},
		"sysctl net.b":         {SecurityContext: apijail.SecurityContext{Sysctls: []apijail.Sysctl{{Name: "net.a"}, {Name: "net.b"}}}},
		"device /dev/mem":      {Devices: []apijail.Device{{HostPath: "/dev/null"}, {HostPath: "/dev/mem"}}},
		"device /dev/sda":      {Devices: []apijail.Device{{HostPath: "/dev/sda", MountPath: "/dev/null"}}},
	} {
		if err := policy.CheckSandbox(&apijail.Jail{Spec: spec}); !strings.HasPrefix(fmt.Sprint(err), want) {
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
