package nodeconfig

import (
	"slices"
	"testing"
)

func TestHost_withholdsTheLogsOfSensitiveUnits(t *testing.T) {
	h := newRecipeHost(t).open(t)
	h.Claims.Set("one", (&Config{Metadata: Metadata{Name: "one"}, secrecy: secrecy{sensitiveUnits: []string{"vault"}}}).Claimant())

	if hides := h.verifier(false).Sensitive; !hides("vault") || hides("web") {
		t.Errorf("another NodeConfig: hides vault = %t, web = %t", hides("vault"), hides("web"))
	}
	if !h.verifier(true).Sensitive("web") {
		t.Error("a sensitive NodeConfig shows a log")
	}
}

func TestHost_redactsNotes(t *testing.T) {
	var notes []string

	r := newRecipeHost(t)
	r.Env.Note = func(_, note string) { notes = append(notes, note) }
	applier := r.open(t)
	c := r.resolve(nodeConfig("one", withSecret+"resources: ["+secretFile+"]"), "hunter2")

	note := applier.Target("one", c).resources[0].spec.Note

	note("harmless")
	note("hunter2")

	if !slices.Equal(notes, []string{"harmless", redactedText}) {
		t.Errorf("got %q", notes)
	}
}
