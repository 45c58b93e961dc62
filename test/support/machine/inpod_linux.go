package machine

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// inPod is set in the part of a test that runs in a pod.
const inPod = "KEEL_TEST_IN_POD"

// InPod runs f in a pod with hostPID on a new host, whose root is at /host. For that it
// starts the test binary again in the pod, for this test only.
func InPod(t *testing.T, o Options, f func(t *testing.T)) {
	t.Helper()

	if os.Getenv(inPod) != "" {
		f(t)
		return
	}

	h := Boot(t, o)

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command("/self.test", "-test.v", "-test.run=^"+t.Name()+"$")
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.Env = []string{inPod + "=1", "CI=true"}
	pod := Pod{Image: parts.Debian(t), Mounts: map[string]string{"/self.test": self}}

	err = h.Start(t, pod, cmd).Wait()
	if err != nil || !strings.Contains(out.String(), "--- PASS: "+t.Name()+" ") {
		t.Errorf("in the pod: %v\n%s", err, &out)
	} else if testing.Verbose() {
		t.Logf("in the pod:\n%s", &out)
	}
}
