package cli_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/jailapi"
)

// CI runs its tests with this flag, so the status of another service must never hide their failure.
func TestComposeUp_returnsTheExitCodeOfTheNamedService(t *testing.T) {
	t.Parallel() // it waits for the last logs

	h := startSimulatedHost(t, "app")
	project := h.writeProject(`
		seed: {image: "localhost/app:1", command: [/exit, "0"]},
		tests: {image: "localhost/app:1", command: [/exit, "3", after, 1s]}`)

	if out, err := h.run(t.Context(), "compose up --exit-code-from=tests"+project); code(err) != 3 {
		t.Errorf("got %v\n%s", err, out)
	}
}

func TestComposeUp_blamesAFailedJobOnlyOnItsDependants(t *testing.T) {
	t.Parallel()

	h := startSimulatedHost(t, "app")
	project := h.writeProject(`
		migrate: {image: "localhost/app:1", command: [/exit, "1"]},
		web: {image: "localhost/app:1", depends_on: {migrate: {condition: service_completed_successfully}}},
		worker: {image: "localhost/app:1"}`)

	out, err := h.run(t.Context(), "compose up --detach"+project)

	lines := strings.Split(out, "\n")
	isBlamed := func(jail string) bool {
		return slices.ContainsFunc(lines, func(line string) bool {
			return strings.Contains(line, jail+": ") && strings.Contains(line, "its dependency")
		})
	}

	if err == nil || !isBlamed("shop-web") || isBlamed("shop-worker") {
		t.Errorf("got %v\n%s", err, out)
	}
}

func TestDelete_waitsUntilTheJailIsGone(t *testing.T) {
	leaving := phase(jailapi.Deleting, "")
	leaving.Name = "db"

	for last, isGone := range map[int]bool{http.StatusNotFound: true, http.StatusInternalServerError: false} {
		agent := handler(respond(http.StatusAccepted, leaving), respond(http.StatusOK, leaving), respond(last, "the last answer"))

		if _, err := runLine(t.Context(), "delete jail db --wait --socket="+listen(t, agent)); (err == nil) != isGone {
			t.Errorf("after the status %d: got %v", last, err)
		}
	}
}
