package kubetest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/parts"
)

// Admin returns a new configuration for an administrator with all permissions and
// without a client-side rate limit.
func (s *Server) Admin() *rest.Config {
	return &rest.Config{
		Host:            s.URL,
		QPS:             -1,
		TLSClientConfig: rest.TLSClientConfig{CAData: s.ca.pem, CertData: s.ca.adminCert, KeyData: s.ca.adminKey},
	}
}

// WithToken returns a configuration with a token.
func (s *Server) WithToken(token string) *rest.Config {
	return &rest.Config{
		Host:            s.URL,
		QPS:             -1,
		BearerToken:     token,
		TLSClientConfig: rest.TLSClientConfig{CAData: s.ca.pem},
	}
}

// Kubeconfig writes a configuration to a file for the duration of t.
func (s *Server) Kubeconfig(t testing.TB, c *rest.Config) string {
	t.Helper()
	config := clientcmdapi.NewConfig()
	config.Clusters["test"] = &clientcmdapi.Cluster{Server: c.Host, CertificateAuthorityData: c.CAData, TLSServerName: c.ServerName}

	config.AuthInfos["test"] = &clientcmdapi.AuthInfo{
		ClientCertificateData: c.CertData,
		ClientKeyData:         c.KeyData,
		Token:                 c.BearerToken,
	}

	config.Contexts["test"] = &clientcmdapi.Context{Cluster: "test", AuthInfo: "test"}
	config.CurrentContext = "test"
	name := filepath.Join(t.TempDir(), "kubeconfig")

	if err := clientcmd.WriteToFile(*config, name); err != nil {
		t.Fatal(err)
	}

	return name
}

// InCluster returns what a pod of a ServiceAccount has: the directory to mount at
// /var/run/secrets/kubernetes.io/serviceaccount, and environment variables. The
// directory exists for the duration of t. Nothing renews the token, as a kubelet would.
func (s *Server) InCluster(t testing.TB, namespace, token string) (dir string, env []string) {
	t.Helper()
	dir = t.TempDir()

	files := map[string]string{"token": token, "namespace": namespace, "ca.crt": string(s.ca.pem)}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}

	return dir, []string{"KUBERNETES_SERVICE_HOST=" + u.Hostname(), "KUBERNETES_SERVICE_PORT=" + u.Port()}
}

// Kubectl runs kubectl as administrator and returns its standard output. An error fails the
// test. input, if not empty, is its standard input.
func (s *Server) Kubectl(t testing.TB, input string, args ...string) string {
	t.Helper()
	parts.Need(t, "kubectl")

	argv := append([]string{"--kubeconfig", s.Kubeconfig(t, s.Admin())}, args...)

	cmd := exec.CommandContext(t.Context(), parts.Path("kubectl"), argv...)
	cmd.Env = append(os.Environ(), "HOME="+s.dir) // for its cache
	cmd.Stdin = bytes.NewReader([]byte(input))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("kubectl %v: %v\n%s", args, err, stderr.Bytes())
	}

	return string(out)
}

// InstallCRDs applies the files of a directory and waits until the server knows their
// kinds.
func (s *Server) InstallCRDs(t testing.TB, dir string) {
	t.Helper()
	s.Kubectl(t, "", "apply", "--server-side", "-f", dir)
	s.Kubectl(t, "", "wait", "--for=condition=Established", "--timeout=60s", "-f", dir)
	s.AwaitStorage(t)
}

// AwaitStorage waits until Keel's kinds can be listed. The first lists of an established CRD fail with
// "storage is (re)initializing".
func (s *Server) AwaitStorage(t testing.TB) {
	t.Helper()

	for _, resource := range []string{"kataconfigs", "nodeconfigs", "nodestates"} {
		await.Until(t, resource+" can be listed", func() bool {
			err := s.Do(t.Context(), s.Admin(), http.MethodGet, "/apis/keel.tlspu.io/v1alpha1/"+resource, nil, nil)
			status, responded := errors.AsType[*StatusError](err)
			notInDir := responded && status.Code == http.StatusNotFound
			return err == nil || notInDir
		})
	}
}

// StatusError is a response with a code other than 2xx.
type StatusError struct {
	Code    int
	Message string // of the Status in the response, or the response's text
}

func (e *StatusError) Error() string { return fmt.Sprintf("%d: %s", e.Code, e.Message) }

// Do sends one request with the credentials of c. body, if not nil, is sent as JSON;
// the response is decoded into into, if not nil. For PATCH the body is a JSON merge
// patch. A code other than 2xx gives a *StatusError.
func (s *Server) Do(ctx context.Context, c *rest.Config, method, path string, body, into any) error {
	client, err := rest.HTTPClientFor(c)
	if err != nil {
		return err
	}

	var data bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&data).Encode(body); err != nil {
			return err
		}
	}

	req, err := http.NewRequestWithContext(ctx, method, s.URL+path, &data)
	if err != nil {
		return err
	}

	req.Header.Set("Content-Type", "application/json")

	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}

	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()

	response, err := io.ReadAll(resp.Body)
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, path, err)
	}

	if resp.StatusCode/100 != 2 {
		status := metav1.Status{Message: string(response)}
		_ = json.Unmarshal(response, &status)
		return fmt.Errorf("%s %s: %w", method, path, &StatusError{resp.StatusCode, status.Message})
	}

	if into == nil {
		return nil
	}

	return json.Unmarshal(response, into)
}

// create creates an object as administrator.
func (s *Server) create(t testing.TB, path string, object, into any) {
	t.Helper()
	if err := s.Do(t.Context(), s.Admin(), http.MethodPost, path, object, into); err != nil {
		t.Fatal(err)
	}
}

// Namespace creates a namespace with a new name that starts with prefix.
func (s *Server) Namespace(t testing.TB, prefix string) string {
	t.Helper()
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: prefix + "-"}}
	s.create(t, "/api/v1/namespaces", ns, ns)

	return ns.Name
}

// Node creates a Node with a status, like a kubelet. It is deleted at the end of t,
// because its name is global.
func (s *Server) Node(t testing.TB, n corev1.Node) {
	t.Helper()
	s.create(t, "/api/v1/nodes", &n, nil)

	t.Cleanup(func() {
		// The Node or the server may be gone already.
		_ = s.Do(context.WithoutCancel(t.Context()), s.Admin(), http.MethodDelete, "/api/v1/nodes/"+n.Name, nil, nil)
	})

	patch := map[string]any{"status": n.Status}
	err := s.Do(t.Context(), s.Admin(), http.MethodPatch, "/api/v1/nodes/"+n.Name+"/status", patch, nil)
	if err != nil {
		t.Fatal(err)
	}
}

// ServiceAccount creates a ServiceAccount.
func (s *Server) ServiceAccount(t testing.TB, namespace, name string) {
	t.Helper()

	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}
	s.create(t, "/api/v1/namespaces/"+namespace+"/serviceaccounts", account, nil)
}

// NodeToken returns the token of a pod of the ServiceAccount on the node, bound to
// both. It creates the pod, which stays until it is deleted. If the Node does not
// exist, the token does not contain its UID.
func (s *Server) NodeToken(t testing.TB, namespace, account, node string) string {
	t.Helper()

	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: account + "-", Namespace: namespace},
		Spec: corev1.PodSpec{
			NodeName:           node,
			ServiceAccountName: account,
			SecurityContext: &corev1.PodSecurityContext{
				SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
			},
			Containers: []corev1.Container{{Name: "keel", Image: "keel"}},
		},
	}

	s.create(t, "/api/v1/namespaces/"+namespace+"/pods", pod, pod)

	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		BoundObjectRef: &authenticationv1.BoundObjectReference{
			Kind:       "Pod",
			APIVersion: "v1",
			Name:       pod.Name,
			UID:        pod.UID,
		},
	}}

	s.create(t, "/api/v1/namespaces/"+namespace+"/serviceaccounts/"+account+"/token", request, request)
	return request.Status.Token
}
