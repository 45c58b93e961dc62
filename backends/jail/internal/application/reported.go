package application

import (
	"maps"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// Reported converts the status of a host's or cluster's jails and Services to Objects. Replicas are
// grouped under their Service, whose Spec holds only its volumes and dependencies. Temporary jails
// that the agent runs during an update are left out.
func Reported(jails []jailapi.JailStatus, services []clusterapi.Service) (all Objects) {
	indexOf := map[string]int{}

	for i, service := range services {
		indexOf[service.Name] = i
		all = append(all, Object{
			Kind:     apijail.ServiceKind,
			Metadata: apijail.Metadata{Name: service.Name, Labels: service.Labels},
			Spec:     &apijail.Spec{Volumes: service.Volumes, DependsOn: service.DependsOn},
			Deleting: service.Deleting,
		})
	}

	for _, jail := range jails {
		if jail.Labels()[apijail.SurgeLabel] != "" {
			continue
		}

		owner, _, _ := apijail.SplitReplicaName(jail.Name)
		if i, isReplica := indexOf[owner]; isReplica {
			all[i].Jails = append(all[i].Jails, jail)
			continue
		}

		o := Object{Kind: apijail.Kind, Metadata: apijail.Metadata{Name: jail.Name}, Jails: []jailapi.JailStatus{jail}}
		o.Deleting = jail.Record.Deleting

		if jail.Record.Spec != nil {
			o.Spec = &jail.Record.Spec.Spec
		}

		// Drop the labels of a cluster's jail that a node reports, so that the jail is not mistaken for a member of an
		// application on that node.
		if jail.Labels()[clusterapi.ClusterLabel] == "" {
			o.Labels = jail.Labels()
		}

		all = append(all, o)
	}

	return all
}

// IsUp reports whether any jail of the deployed Jail or Service o is ready, or has exited
// successfully.
func (o Object) IsUp() bool {
	return slices.ContainsFunc(o.Jails, func(j jailapi.JailStatus) bool { return j.Ready || j.HasSucceeded() })
}

// Jails returns the status of every jail in the list, including the replicas of Services. The
// result is never nil.
func (all Objects) Jails() []jailapi.JailStatus {
	jails := []jailapi.JailStatus{}
	for _, o := range all {
		jails = append(jails, o.Jails...)
	}

	return jails
}

// A Summary counts the jails of an application. One-off jails from keel compose run are not counted.
type Summary struct {
	Name     string   `json:"name"`
	Services []string `json:"services"`
	Jails    int      `json:"jails"`
	Ready    int      `json:"ready"`
	Stopped  int      `json:"stopped"` // on request, or because the command has exited
}

// Summaries returns a Summary for each application, sorted by name. It is never nil.
func (all Objects) Summaries() []Summary {
	members := map[string]Objects{}

	for _, o := range all {
		if o.Application() != "" && !o.IsOneOff() {
			members[o.Application()] = append(members[o.Application()], o)
		}
	}

	summaries := []Summary{}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		summaries = append(summaries, summarize(name, members[name]))
	}

	return summaries
}

func summarize(name string, members Objects) Summary {
	summary := Summary{Name: name}

	for _, o := range members {
		summary.Services = append(summary.Services, o.Component())
	}

	slices.Sort(summary.Services)
	summary.Services = slices.Compact(summary.Services)

	for _, jail := range members.Jails() {
		summary.Jails++

		switch {
		case jail.Ready:
			summary.Ready++
		case jail.Phase == jailapi.Stopped:
			summary.Stopped++
		}
	}

	return summary
}
