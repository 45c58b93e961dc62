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
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/tlspu/keel/test/parts"
)

const (
	// ClusterDNSIP is the cluster IP of the Service kube-dns.
	ClusterDNSIP = "10.0.0.10"
	// NameServerIP is the name server of the nodes.
	NameServerIP = "10.77.0.2"
	// RegistryImage is busybox:stable in the cluster's Registry.
	RegistryImage = "registry.test/busybox:stable"
)

const serviceObjects = `apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec: {clusterIP: ` + ClusterDNSIP + `, ports: [{name: dns, port: 53, protocol: UDP}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kube-dns, namespace: kube-system, labels: {kubernetes.io/service-name: kube-dns}}
addressType: IPv4
ports: [{name: dns, port: 53, protocol: UDP}]
endpoints: [{addresses: [` + ControlPlaneIP + `]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default, labels: {kubernetes.io/service-name: kubernetes}}
addressType: IPv4
ports: [{name: https, port: 443}]
endpoints: [{addresses: [` + ControlPlaneIP + `]}]
`

// startServices starts what pods expect of a cluster.
func (c *Cluster) startServices(t testing.TB) {
	t.Helper()

	// The switch routes between the pods of different nodes.
	argv := c.Switch.Argv("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
	if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	c.Switch.IP(t, "addr add "+NameServerIP+"/32 dev br0")
	c.Kubectl(t, serviceObjects, "create", "-f", "-")

	kubeconfig := c.internalKubeconfig(t, "coredns", "system:masters")
	c.DNS = c.coreDNS(t, ControlPlaneIP, "kubernetes cluster.local {\nkubeconfig "+kubeconfig+"\n}")
	ofNodes := c.coreDNS(t, NameServerIP, "hosts /dev/null {\n"+ControlPlaneIP+" registry.test\n}")

	c.startOnSwitch(t, c.DNS, ofNodes)
	c.startRegistry(t)
}

func (c *Cluster) coreDNS(t testing.TB, ip, plugin string) *Daemon {
	t.Helper()

	file := c.path("Corefile-" + ip)
	if err := os.WriteFile(file, fmt.Appendf(nil, ". {\nbind %s\n%s\n}\n", ip, plugin), 0o600); err != nil {
		t.Fatal(err)
	}

	return &Daemon{
		argv:  []string{parts.Path("coredns"), "-conf", file},
		log:   file + ".log",
		ready: func(context.Context) error { return nil }, // starts while the nodes boot
	}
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

	c.Registry = &Registry{images: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}

	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: c.Registry}}
	server.Start()
	t.Cleanup(server.Close)

	image, err := tarball.ImageFromPath(parts.Dir("node-root")+"/opt/busybox.tar", nil)
	if err != nil {
		t.Fatal(err)
	}

	tag, err := name.NewTag(c.Switch.Forward(t, address) + "/busybox:stable")
	if err == nil {
		err = remote.Write(tag, image)
	}
	if err != nil {
		t.Fatal(err)
	}
}
