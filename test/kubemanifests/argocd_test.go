package kubemanifests

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/tlspu/keel/test/support/parts"
)

// Argo CD runs Lua 5.1.
func TestArgoCDHealth(t *testing.T) {
	parts.Need(t, "lua5.1")

	var patch corev1.ConfigMap

	text, err := os.ReadFile("../../deploy/kubernetes/argocd/health.yaml")
	if err == nil {
		err = yaml.UnmarshalStrict(text, &patch)
	}
	if err != nil {
		t.Fatal(err)
	}

	const program = `function c(type, status, reason, generation)
  return {type = type, status = status, reason = reason, message = type, observedGeneration = generation}
end
obj = {metadata = {generation = 2}, status = {conditions = {%s}}}
health = (function() %s end)()
io.write(health.status, ": ", health.message)`

	for conditions, want := range map[string]string{
		`c("Ready", "True", "Applied", 1)`:                        "Progressing: waiting for Keel's controller",
		`c("Ready", "False", "RolloutBlocked", 2)`:                "Progressing: Ready",
		`c("Ready", "False", "RolloutPaused", 2)`:                 "Suspended: Ready",
		`c("Ready", "False", "", 2), c("Stalled", "True", "", 2)`: "Degraded: Ready",
		`c("Ready", "True", "", 2), c("Orphaned", "True", "", 2)`: "Healthy: Ready; Orphaned",
	} {
		for _, kind := range []string{"NodeConfig", "KataConfig"} {
			script := patch.Data["resource.customizations.health.keel.tlspu.io_"+kind]

			got, err := exec.CommandContext(t.Context(), "lua5.1", "-e", fmt.Sprintf(program, conditions, script)).CombinedOutput()
			if string(got) != want {
				t.Errorf("%s with %s: got %q, %v", kind, conditions, got, err)
			}
		}
	}
}
