package checkpod

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	commandName = "check-pod"

	// attemptTimeout limits one connection attempt or DNS lookup.
	attemptTimeout = 2 * time.Second
	// retryTime is how long a failing probe is repeated. Some network plugins apply their policies to a pod only after
	// the pod has started.
	retryTime = 4 * time.Second
)

type settings struct {
	Listen bool `flag:"listen" usage:"listen on the ports, instead of testing the network"`
}

// Command returns the command that the containers of a check Pod run.
func Command() plugin.Command {
	return plugin.Command{
		Name:    commandName,
		Hidden:  true,
		Args:    "[PORT...]",
		Summary: "test a Service and cluster DNS from a pod",
		Long: `Test a Service and cluster DNS from a pod, and write the result to its termination
message. The controller runs this command on a node before and after an update.
You do not need to run it yourself.`,
		Example: `  # Listen on TCP port 8080, which must be free, until interrupted
  keel check-pod --listen 8080`,
		Settings: func() any { return &settings{} },
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			if s.(*settings).Listen {
				return listen(ctx, env.Args)
			}

			return connect(ctx, env.Args)
		},
	}
}

// listen keeps the TCP ports open until the Pod is deleted. It never calls Accept, because the kernel completes the TCP
// handshake by itself.
func listen(ctx context.Context, ports []string) error {
	for _, port := range ports {
		// An error is ignored. A sidecar may already listen on the port, which works just as well for the test.
		if listener, err := new(net.ListenConfig).Listen(ctx, "tcp", ":"+port); err == nil {
			defer listener.Close() //nolint:errcheck // nothing was accepted
		}
	}

	<-ctx.Done()

	return nil
}

// connect runs inside a check Pod. It tests the kubernetes Service and cluster DNS, and writes the
// result to the container's termination message. It also waits up to retryTime for the Pod's other
// container to listen on ports.
func connect(ctx context.Context, ports []string) error {
	log, err := os.OpenFile(corev1.TerminationMessagePathDefault, os.O_WRONLY, 0) //nolint:forbidigo // not a host's file
	if err != nil {
		return fmt.Errorf("this command only works in a pod: %w", err)
	}

	// Read KUBERNETES_PORT, because a cluster may override KUBERNETES_SERVICE_HOST to bypass the Service.
	service := strings.TrimPrefix(os.Getenv("KUBERNETES_PORT"), "tcp://")
	result := v1alpha1.CheckPodReport{DNS: readResolvConf("/etc/resolv.conf")}

	var probes sync.WaitGroup

	probes.Go(func() { result.ServiceError = retry(ctx, handshake, service) })
	probes.Go(func() { result.DNSError = retry(ctx, lookUp, result.DNS.Server) })

	for _, port := range ports {
		probes.Go(func() { retry(ctx, netprobe.Own.Connect, "127.0.0.1:"+port) })
	}

	probes.Wait()

	return errors.Join(json.NewEncoder(log).Encode(result), log.Close(), ctx.Err())
}

// retry repeats a probe until it succeeds or retryTime has passed. It returns "" on success, and otherwise the text of
// the last error.
func retry(ctx context.Context, probe func(context.Context, string) error, address string) string {
	var last error

	_ = wait.Poll{Interval: 100 * time.Millisecond, Timeout: retryTime}.Until(ctx, func() (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()

		last = probe(ctx, address)

		return last == nil, nil
	})

	return report.OneLine(last)
}

// handshake completes a TLS handshake with the given address. A TCP connection alone would prove nothing, because the
// proxy of a service mesh accepts every connection. No data is sent, so the server's certificate need not be verified.
func handshake(ctx context.Context, address string) error {
	dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}}

	conn, err := dialer.DialContext(ctx, "tcp", address)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("no answer from %s", address)
	}
	if err != nil {
		return err
	}

	return conn.Close()
}

// lookUp resolves the name of the kubernetes Service through the pod's DNS search path, as an application would. The
// server argument is only used in the error message.
func lookUp(ctx context.Context, server string) error {
	const name = "kubernetes.default.svc"

	_, err := net.DefaultResolver.LookupHost(ctx, name)
	failure, _ := errors.AsType[*net.DNSError](err)

	switch {
	case err == nil:
		return nil
	case failure != nil && failure.IsNotFound:
		return fmt.Errorf("the name server %s does not know %s", server, name)
	default:
		return fmt.Errorf("no answer from %s for %s", server, name)
	}
}

// readResolvConf returns the first name server and the cluster domain from a resolv.conf file. It returns the zero
// value if the file is unreadable or lists no name server.
func readResolvConf(file string) (found v1alpha1.ClusterDNS) {
	config, err := dns.ClientConfigFromFile(file)
	if err != nil || len(config.Servers) == 0 {
		return found
	}

	found.Server = config.Servers[0]

	for _, search := range config.Search {
		if domain, ok := strings.CutPrefix(search, "svc."); ok {
			found.Domain = domain
			break
		}
	}

	return found
}
