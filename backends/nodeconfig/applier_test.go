package nodeconfig

import (
	"slices"
	"testing"
)

func TestHost_withholdsTheLogsOfSensitiveUnits(t *testing.T) {
	h := newRecipeHost(t).open(t)
	h.Claims.Set("one", (&Config{Name: "one", sensitiveUnits: []string{"vault"}}).Claimant())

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
	h := r.open(t)
	c := r.resolve(nodeConfig("one", withSecret+"resources: ["+secretFile+"]"), "hunter2")

	s, _, err := h.sequence("one", c, c.Spec, h.inventorySync("one", c, c.Spec))
	if err != nil {
		t.Fatal(err)
	}

	s.note("harmless")
	s.note("hunter2")

	if !slices.Equal(notes, []string{"harmless", redactedText}) {
		t.Errorf("got %q", notes)
	}
}
