package cluster

import (
	"time"

	"github.com/tlspu/keel/backends/jail/controlplane/scheduler"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// carryOut applies a plan to the state for which it was made.
func carryOut(cluster *state.State, plan scheduler.Plan, now time.Duration) {
	for _, step := range plan {
		switch step.Action {
		case scheduler.Place, scheduler.Replace:
			cluster.SaveJail(step.Jail)
		case scheduler.Stop:
			stopping := cluster.Jails[step.Name].Next()
			stopping.Deleting = true
			cluster.SaveJail(stopping)
		case scheduler.Forget:
			cluster.ForgetJail(cluster.Jails[step.Name])
		case scheduler.Withdraw:
			cluster.Withdraw(cluster.Jails[step.Name], now)
		case scheduler.Restore:
			cluster.Jails[step.Name].Withdrawn = 0
		case scheduler.Explain:
			cluster.Jails[step.Name].Reason = step.Reason
		case scheduler.ForgetService:
			cluster.ForgetService(step.Name)
		case scheduler.PlaceIngress:
			record := cluster.Ingresses[step.Name].IngressRecord
			record.Node = step.Node
			cluster.SaveIngress(record)
		case scheduler.ForgetIngress:
			cluster.ForgetIngress(cluster.Ingresses[step.Name])
		case scheduler.ExplainIngress:
			cluster.Ingresses[step.Name].Reason = step.Reason
		}
	}
}
