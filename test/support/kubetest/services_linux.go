package kubetest

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	// ClusterDNSIP is the cluster IP of the Service kube-dns.
	ClusterDNSIP = "10.0.0.10"
	// NameServerIP is the name server of the nodes.
	NameServerIP = "10.77.0.2"
	// RegistryImage is busybox:stable in the cluster's Registry.
	RegistryImage = "registry.test/busybox:stable"
)

// startServices starts what pods expect of a cluster.
func (c *Cluster) startServices(t testing.TB) {
	t.Helper()

	// The switch routes between the pods of different nodes.
	argv := c.Switch.Argv("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
	if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	c.Switch.IP(t, "addr add "+NameServerIP+"/32 dev br0")
	c.startNameServer(t)
	c.startRegistry(t)
}

func (c *Cluster) startNameServer(t testing.TB) {
	t.Helper()

	const config = ". {\nbind " + NameServerIP + "\nhosts /dev/null {\n" + ControlPlaneIP + " registry.test\n}\n}\n"

	file := c.path("Corefile")
	must.NoError(t, os.WriteFile(file, []byte(config), 0o600))

	server := &Daemon{
		argv:  c.Switch.Argv(parts.Path("coredns"), "-conf", file),
		log:   file + ".log",
		ready: func(context.Context) error { return nil }, // starts while the nodes boot
	}

	t.Cleanup(server.Stop)
	must.NoError(t, server.Start(t.Context()))
}

// adaptCoreDNS stops CoreDNS, removes the lines that our version does not know, and keeps it off the workers, which
// tests break.
func (c *Cluster) adaptCoreDNS(t testing.TB) {
	t.Helper()

	const patch = `{"spec": {"replicas": 0, "template": {"spec": {"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}}}}}`

	c.Kubectl(t, "", "-n", "kube-system", "patch", "deployment/coredns", "-p", patch)

	config := c.Kubectl(t, "", "-n", "kube-system", "get", "configmap/coredns", "-o", "yaml")
	c.Kubectl(t, regexp.MustCompile(`(?m)^ +disable .*\n`).ReplaceAllString(config, ""), "replace", "-f", "-")
}

// ScaleDNS sets the number of CoreDNS's pods, and waits until they are Ready.
func (c *Cluster) ScaleDNS(t testing.TB, replicas int) {
	t.Helper()

	c.Kubectl(t, "", "-n", "kube-system", "scale", "deployment/coredns", fmt.Sprint("--replicas=", replicas))
	c.Kubectl(t, "", "-n", "kube-system", "rollout", "status", "deployment/coredns", "--timeout="+await.Timeout().String())
}

// Registry is the container registry of a test Cluster, which nodes reach as registry.test.
type Registry struct {
	images http.Handler
	// Status, unless it is 0, is the HTTP status of all responses.
	Status atomic.Int32
}

// ServeHTTP implements http.Handler.
func (r *Registry) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	if status := r.Status.Load(); status != 0 {
		w.WriteHeader(int(status))
	} else {
		r.images.ServeHTTP(w, request)
	}
}

func (c *Cluster) startRegistry(t testing.TB) {
	t.Helper()

	address := net.JoinHostPort(ControlPlaneIP, "80")

	listener, err := c.Switch.Listen(address)
	if err != nil {
		t.Fatal(err)
	}

	// In memory, the images of every finished test would stay reachable until the whole suite ends.
	blobs := registry.WithBlobHandler(registry.NewDiskBlobHandler(t.TempDir()))
	c.Registry = &Registry{images: registry.New(blobs, registry.Logger(log.New(io.Discard, "", 0)))}

	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: c.Registry}}
	server.Start()
	t.Cleanup(server.Close)

	pushImages(t, c.Switch.Forward(t, address), c.version)
}
