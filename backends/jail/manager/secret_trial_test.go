package manager_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
)

// The probe of this version exits with its password, so only zeros are right.
var checkingVersion = version{command: "/checking", probe: "/exit $(PASSWORD)", address: "10.0.60.5/24"}

func (h *trialHost) setPassword(password string, replacing ...string) {
	h.Helper()

	_, err := h.manager.Secrets.Apply(h.Context(), secretDoc(map[string]string{"password": password}), replacing...)
	h.do(err)
}

func (h *trialHost) applyWithPassword(v version) {
	h.Helper()

	j := v.jail()
	usingPassword(&j.Spec)

	_, err := h.manager.Apply(h.Context(), j, true)
	h.do(err)
}

// settlesOn checks the password that the jail ends up with, and the number of its trials so far.
func (h *trialHost) settlesOn(password string, trials int, failed bool) {
	h.Helper()
	h.elapse(4 * time.Minute)

	status := h.statusOf("db")
	h.equal("ready", status.Ready, true)
	h.equal("has a failed update", status.FailedUpdate != "", failed)
	h.equal("environment", h.manager.Command("db", nil).Env, []string{"PASSWORD=" + password})
	h.equal("trials", strings.Count(strings.Join(h.snapshotNames("data"), " "), "before-update"), trials)
}

func TestSecret_changeGetsATrial(t *testing.T) {
	for name, test := range map[string]func(*trialHost){
		"a right value passes": func(h *trialHost) {
			h.setPassword("00")
			h.elapse(time.Second)
			h.equal("isolated", h.machine.Isolated("keel-db"), true)
			h.settlesOn("00", 1, false)
		},

		"a wrong one is only tried again on request": func(h *trialHost) {
			h.setPassword("1")
			h.settlesOn("0", 1, true)
			h.equal("outdated", h.manager.Secrets.List()[0].Outdated, []string{"jail/db"})

			h.stop()
			h.startAgent()
			h.settlesOn("0", 1, true)

			h.setPassword("1")
			h.settlesOn("0", 2, true)

			h.setPassword("00")
			h.settlesOn("00", 3, false)
		},

		"the old value ends the failure": func(h *trialHost) {
			h.setPassword("1")
			h.settlesOn("0", 1, true)

			h.setPassword("0")
			h.settlesOn("0", 1, false)
		},

		"the next agent tries what a killed one has stored": func(h *trialHost) {
			h.stop()
			h.do(h.manager.RecordSecret(h.Context(), secretDoc(map[string]string{"password": "1"})))
			h.startAgent()
			h.settlesOn("0", 1, true)
		},

		"a change during a trial follows it, and does not hide its failure": func(h *trialHost) {
			h.applyWithPassword(unreadyVersion)
			h.elapse(5 * time.Second)
			h.setPassword("00")
			h.settlesOn("00", 2, true)
		},

		"a document of the same apply shares the trial": func(h *trialHost) {
			h.setPassword("1", "jail/db")
			h.elapse(20 * time.Second)
			h.applyWithPassword(checkingVersion.inNewRoot())
			h.settlesOn("0", 1, true)
		},

		"unless it never comes": func(h *trialHost) {
			h.setPassword("00", "jail/db")
			h.elapse(10 * time.Minute)
			h.settlesOn("00", 1, false)
		},

		"a version that waits for its image gets the value, and the running one stays": func(h *trialHost) {
			next := checkingVersion.jail()
			next.Spec.Image = "base/next"
			usingPassword(&next.Spec)

			_, err := h.manager.Apply(h.Context(), next, true)
			h.do(err)

			h.setPassword("00")
			h.elapse(time.Minute)
			h.equal("starts", h.startsOf(checkingVersion), 1)

			h.do(h.machine.AddImage(h.Context(), pool+"/keel/base/next"))
			h.settlesOn("00", 1, false)
		},

		"a failed version with other Secrets stays failed": func(h *trialHost) {
			both := secretDoc(map[string]string{"password": "0", "other": "1"})
			h.do(h.manager.RecordSecret(h.Context(), both))

			next := checkingVersion.jail()
			usingPassword(&next.Spec)
			next.Spec.Env[0].ValueFrom.SecretKeyRef.Key = "other"

			_, err := h.manager.Apply(h.Context(), next, false)
			h.do(err)
			h.settlesOn("0", 1, true)
		},

		"a jail that could not start again is not stopped": func(h *trialHost) {
			h.stop()
			h.wrap = func(d *driver.Driver) {
				d.CheckSandbox = func(context.Context, driver.Sandbox) error { return errFault }
			}
			h.startAgent()

			_, err := h.manager.Secrets.Apply(h.Context(), secretDoc(map[string]string{"password": "00"}))
			h.equal("refused", err != nil, true)
			h.settlesOn("0", 0, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runTrial(t, func(h *trialHost) {
				h.setPassword("0")
				h.applyWithPassword(checkingVersion)
				h.elapse(10 * time.Second)

				test(h)
			})
		})
	}
}
