package overview

import (
	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/core/ui"
)

func (pg *pages) memberTable() ui.Table {
	t := ui.Table{Title: "Control planes and etcd", Columns: []string{"Address", "Kind", "Status", "Message"}}

	for _, m := range pg.fleet.health.Members {
		status := ui.Cell{Text: m.Status, State: ui.OK}
		if m.Status == clusterapi.Down {
			status.State = ui.Failed
		}

		t.Add(ui.Text(m.Address), ui.Text(m.Kind), status, ui.Text(m.Message))
	}

	return t
}

func (d diagnosis) addMemberProblem(ps *ui.Problems, m clusterapi.Member) {
	if m.Status != clusterapi.Down {
		return
	}

	title := "Control plane down"
	unit := "keel-controlplane"

	if m.Kind == clusterapi.EtcdMember {
		title = "etcd member down"
		unit = "etcd"
	}

	ps.Add(ui.Problem{
		State: ui.Failed,
		Title: title,
		Cause: m.Address + ": " + m.Message + ". The cluster still works, but the next failure may stop it. " +
			"If the host is lost, replace the member, as the guide to high availability describes.",
		Remedies: []ui.Remedy{daemonStatus("On the host of "+m.Address, unit, "")},
	})
}

func (d diagnosis) addExpiryProblem(ps *ui.Problems, c clusterapi.Credential) {
	p := ui.Problem{State: ui.Warning, Title: "Certificate expires soon"}

	if c.Kind == clusterapi.UserCredential {
		p.Cause = "The certificate of the user " + c.Name + " expires at " + ui.Time(c.Expires) + ". " +
			"Any keel command renews it, but nobody has used the context file for two months, " +
			"or the renewed file is thrown away, as in a CI job."
		p.Remedies = []ui.Remedy{
			d.fleet.keel("For CI, create a token with the same role, log in under a new name, and store the new file",
				"cluster", "token", "--role", "ROLE"),
			d.fleet.keel("Once nobody needs the old file", "cluster", "revoke", c.Name),
		}
	} else {
		p.Cause = "The certificate for etcd at " + c.Name + ", or its CA, expires at " + ui.Time(c.Expires) + ". " +
			"Keel does not renew it. Renew it as the guide to high availability describes."
		p.Remedies = []ui.Remedy{d.fleet.keel("See when each certificate expires", "get", "members")}
	}

	ps.Add(p)
}
