package jail

import (
	"reflect"
	"slices"
	"testing"
)

// Agents of version 1 exist, so it never gains a field.
func TestIngressFields_haveACapabilityVersion(t *testing.T) {
	const wantInVersion1 = 15

	inVersion1 := 0
	eachMember("", reflect.TypeFor[IngressSpec](), "", func(path string, m member) {
		if m.Since < 1 || m.Since > CapabilityVersion {
			t.Errorf("%s needs a Since from 1 to CapabilityVersion", path)
		}

		if m.Since == 1 {
			inVersion1++
		}
	})

	if inVersion1 != wantInVersion1 {
		t.Errorf("version 1 has %d fields, not %d: a new one needs a new CapabilityVersion", inVersion1, wantInVersion1)
	}

	if version, field := (IngressSpec{Host: "example.test"}).RequiredCapability(); version != 1 || field != "host" {
		t.Errorf("got %d, %q", version, field)
	}
}

// A control plane only checks the capability version of the template.
func TestServiceFields_doNotReachAgentsUnchecked(t *testing.T) {
	onlyForTheControlPlane := []string{"replicas", "updateStrategy", "minReadySeconds", "progressDeadlineSeconds"}
	understoodByEveryAgent := []string{"port"}
	withheldAsEndpoints := []string{"dataPath", "ports"}
	known := slices.Concat(onlyForTheControlPlane, understoodByEveryAgent, withheldAsEndpoints, []string{"template"})

	for _, m := range members(reflect.TypeFor[ServiceSpec](), "") {
		if !slices.Contains(known, m.Key) {
			t.Errorf("%s is new: list it here if no agent acts on it. Otherwise increase CapabilityVersion, "+
				"and make the control plane withhold it from older agents", m.Key)
		}
	}
}

func TestRequiredCapability_ofOmissionsAndParameters(t *testing.T) {
	limits := Resources{CPU: "1", Memory: "64M"}

	tests := map[string]struct {
		spec Spec
		want int
	}{
		"both limits":        {Spec{Image: "a", Resources: limits}, 1},
		"no quota":           {Spec{Image: "a", Volumes: []Volume{{Name: "data"}}}, 3},
		"no limit":           {Spec{Image: "a"}, 2},
		"no cpu limit":       {Spec{Image: "a", Resources: Resources{Memory: "64M"}}, 2},
		"an old parameter":   {Spec{Resources: limits, Parameters: map[string]string{"sysvshm": "new"}}, 1},
		"a new parameter":    {Spec{Resources: limits, Parameters: map[string]string{"mount.procfs": "true"}}, 2},
		"a command in PATH":  {Spec{Resources: limits, Command: []string{"sleep"}}, 3},
		"a file in a volume": {Spec{Files: []File{{Path: "/v/a"}}, Volumes: []Volume{{MountPath: "/v"}}}, 3},
	}

	if got, _ := (Spec{Image: "a", Resources: limits}).RequiredCapability(); got != 3 {
		t.Errorf("no restart policy: got %d, want 3", got)
	}

	for name, tt := range tests {
		tt.spec.RestartPolicy = Always

		if got, _ := tt.spec.RequiredCapability(); got != tt.want {
			t.Errorf("%s: got %d, want %d", name, got, tt.want)
		}
	}
}
