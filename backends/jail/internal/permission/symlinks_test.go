package permission

import (
	"fmt"
	"net"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/must"
)

// usedHost returns a default policy for a host on which jails could write to /uploads, /tls and /blog.
func usedHost(t *testing.T) (p Policy, root string) {
	root = t.TempDir()

	const regular = "etc/shadow usr/Berlin mnt/media/a tls/archive/1.pem shop/certs/archive/1.pem shop/.env shop/.git/config state/key"

	for _, file := range strings.Fields(regular) {
		must.NoError(t, os.MkdirAll(path.Dir(root+"/"+file), 0o700))
		must.NoError(t, os.WriteFile(root+"/"+file, nil, 0o600))
	}

	for link, target := range map[string]string{
		"etc/localtime":            "../usr/Berlin",
		"etc/loop":                 "loop",
		"etc/to-uploads":           "../uploads/file",
		"media":                    "mnt/media",
		"unmounted":                "mnt/disk/data",
		"tls/live/cert.pem":        "../archive/1.pem",
		"tls/live/all":             "../archive",
		"uploads/file":             "../etc/shadow",
		"uploads/dir":              "../etc",
		"blog/data":                "../etc",
		"shop/data":                "../mnt/media",
		"shop/certs/live/cert.pem": "../archive/1.pem",
		"shop/certs/live/env":      "../../.env",
		"shop/nginx.conf":          ".git/config",
		"state/volume/link":        "../key",
	} {
		must.NoError(t, os.MkdirAll(path.Dir(root+"/"+link), 0o700))
		must.NoError(t, os.Symlink(target, root+"/"+link))
	}

	files, err := host.OpenTree(root + "/state")
	must.NoError(t, err)
	t.Cleanup(func() { must.NoError(t, files.Close()) })

	for _, dir := range []string{root + "/uploads", root + "/tls", root + "/blog", "/"} {
		must.NoError(t, (&WritableDirs{Files: files}).Add(t.Context(), dir))
		removeMark(dir) // as on a file system without extended attributes
	}

	return Policy{
		Restrict:    RestrictCluster,
		Private:     []string{root + "/state"},
		BackupPaths: []string{root + "/srv/backups"},
		Writable:    &WritableDirs{Files: files},
	}, root
}

func TestHostSource_followsNoSymlinkThatAJailMayHavePlanted(t *testing.T) {
	const refused = ""

	policy, root := usedHost(t)
	jail := &apijail.Jail{Spec: apijail.Spec{ProjectDir: root + "/shop"}}

	for written, want := range map[string]string{
		"/etc/localtime":            "/usr/Berlin",
		"/media":                    "/mnt/media",
		"/media/TV Shows":           "/mnt/media/TV Shows",
		"/tls/live/cert.pem":        "/tls/archive/1.pem",
		"/shop/certs/live/cert.pem": "/shop/certs/archive/1.pem",
		"/tls/live/all":             refused,
		"/uploads/file":             refused,
		"/uploads/dir/new":          refused,
		"/etc/to-uploads":           refused,
		"/shop/data":                refused,
		"/shop/certs/live/env":      refused,
		"/shop/nginx.conf":          refused,
		"/state/volume/link":        refused,
	} {
		err := policy.CheckHostPath(jail, apijail.Volume{HostPath: root + written, Create: true})
		source := strings.TrimPrefix(policy.HostSource(jail, root+written), root)

		isRefused := strings.Contains(fmt.Sprint(err), "may have planted") && source == written
		if (want == refused && !isRefused) || (want != refused && (err != nil || source != want)) {
			t.Errorf("%s: got %s, %v", written, source, err)
		}
	}
}

// A copy by cp -r or tar is in no record, and has no mark.
func TestHostSource_distrustsWhatTheJailMountsWritable(t *testing.T) {
	policy, root := usedHost(t)
	policy.Writable = nil

	tests := []struct {
		other   apijail.Volume
		written string
		want    string
	}{
		{apijail.Volume{HostPath: root + "/uploads"}, "/uploads/dir", "/uploads/dir"},
		{apijail.Volume{HostPath: root + "/uploads", ReadOnly: true}, "/uploads/dir", "/etc"},
		{apijail.Volume{HostPath: root + "/tls"}, "/tls/live/cert.pem", "/tls/archive/1.pem"},
		{apijail.Volume{HostPath: root + "/uploads"}, "/media", "/mnt/media"},
		{apijail.Volume{HostPath: "/"}, "/media", "/mnt/media"},
		{apijail.Volume{Name: "data"}, "/media", "/mnt/media"},
	}

	for _, tt := range tests {
		jail := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{{HostPath: root + tt.written}, tt.other}}}

		if got := policy.HostSource(jail, root+tt.written); got != root+tt.want {
			t.Errorf("%s beside %v: got %s, want %s", tt.written, tt.other, got, tt.want)
		}
	}
}

func TestCheckHostPath_forRoot(t *testing.T) {
	policy, root := usedHost(t)
	t.Chdir(root) // the path of a socket must be short

	for _, name := range []string{"db.sock", "docker.sock", "state/agent.sock"} {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", name)
		must.NoError(t, err)
		t.Cleanup(func() { must.NoError(t, listener.Close()) })
	}

	tests := []struct {
		volume apijail.Volume
		want   string
	}{
		{apijail.Volume{HostPath: "/mnt/media", Via: root + "/shop/data"}, "<nil>"},
		{apijail.Volume{HostPath: "/etc", Via: root + "/shop/data"}, "no longer resolves"},
		{apijail.Volume{HostPath: "/etc", Via: root + "/blog/data"}, "may have planted"},
		{apijail.Volume{HostPath: "/unmounted/db", Create: true}, "must be an existing"},
		{apijail.Volume{HostPath: "/etc/loop"}, "a regular file"},
		{apijail.Volume{HostPath: "/srv", Create: true}, "allow-backup-path"},
		{apijail.Volume{HostPath: "/srv", Create: true, ReadOnly: true}, "<nil>"},
		{apijail.Volume{HostPath: "/media", Managed: true}, "backups identify a directory by its real path"},
		{apijail.Volume{HostPath: "/usr/Berlin", Managed: true}, "only a directory"},
		{apijail.Volume{HostPath: "/db.sock"}, "<nil>"},
		{apijail.Volume{HostPath: "/docker.sock"}, "a regular file"},
		{apijail.Volume{HostPath: "/state/agent.sock"}, "a regular file"},
	}

	for _, tt := range tests {
		tt.volume.HostPath = root + tt.volume.HostPath

		if err := policy.CheckHostPath(&apijail.Jail{}, tt.volume); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%v: got %v, want %s", tt.volume, err, tt.want)
		}
	}

	bound := Policy{HostPaths: []string{root}}
	for _, path := range []string{"/db.sock", "/etc/localtime"} {
		if bound.CheckHostPath(&apijail.Jail{}, apijail.Volume{HostPath: root + path}) == nil {
			t.Errorf("an allowed directory gives access to %s", path)
		}
	}
}

func TestCheckHostPath_trustsNoSymlinkWhileItsRecordIsUnreadable(t *testing.T) {
	policy, root := usedHost(t)
	must.NoError(t, os.WriteFile(root+"/state"+writableFile, []byte("{"), 0o600))

	if policy.CheckHostPath(&apijail.Jail{}, apijail.Volume{HostPath: root + "/uploads/file"}) == nil {
		t.Error("the symlink was followed")
	}
}

func TestPolicy_bindsWhomTheSettingNames(t *testing.T) {
	ofCluster := apijail.Metadata{Labels: map[string]string{clusterapi.ClusterLabel: "x"}}

	specs := []apijail.Spec{
		{HostNetwork: true},
		{HostPID: true},
		{SecurityContext: apijail.SecurityContext{Privileged: true}},
		{Devices: []apijail.Device{{HostPath: "/dev/dri"}}},
	}

	for restrict, want := range map[string][2]bool{RestrictCluster: {true, false}, RestrictAll: {}, RestrictNone: {true, true}} {
		for i, metadata := range []apijail.Metadata{{}, ofCluster} {
			policy := Policy{Restrict: restrict}
			errs := []error{policy.CheckHostPath(&apijail.Jail{Metadata: metadata}, apijail.Volume{HostPath: "/etc"})}

			for _, spec := range specs {
				errs = append(errs, policy.CheckSandbox(&apijail.Jail{Metadata: metadata, Spec: spec}))
			}

			for _, err := range errs {
				if (err == nil) != want[i] {
					t.Errorf("%s, %v: got %v", restrict, metadata.Labels, errs)
				}
			}
		}
	}
}

func TestHostSource_recognisesARenamedDirectory(t *testing.T) {
	policy, root := usedHost(t)
	must.NoError(t, os.Rename(root+"/uploads", root+"/moved"))

	isRefused := policy.HostSource(&apijail.Jail{}, root+"/moved/dir") == root+"/moved/dir"
	if hasBirthTimes := volumefs.Identity(root) != ""; isRefused != hasBirthTimes {
		t.Errorf("refused: %t", isRefused)
	}
}
