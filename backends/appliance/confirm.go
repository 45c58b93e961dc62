package appliance

import (
	"os"
	"time"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	// autoConfirm is the value of --confirm-within that depends on the session and the plan.
	autoConfirm = "auto"
	// defaultConfirmWithin is enough to find another terminal and a second factor.
	defaultConfirmWithin = 5 * time.Minute
)

// isRemoteTerminal reports whether a person runs this process over SSH, on a host with systemd.
func isRemoteTerminal(env plugin.Env, files *host.View) bool {
	isBooted := env.Root == "/" && transaction.Booted(files)
	if !isBooted || !report.IsTerminal(env.Out) { // whoever captures the output may not see the notice
		return false
	}

	login, _ := session.Of(files, os.Getpid()) // the ancestors that could be read
	return login.OverSSH()
}
