package cli

import (
	"context"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

// targets returns a drift target for each Jail document. The comparison runs in the agent, because the agent has the
// code that would change the jail.
func targets(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	jails, errs := parse(docs, apijail.Read)
	list := make([]drift.Target, len(docs))
	for i, j := range jails {
		list[i] = drift.Refused(docs[i].Source, errs[i])
		if j != nil {
			list[i] = &remoteTarget{clientOf(env), j}
		}
	}

	return list, nil
}

type remoteTarget struct {
	agent *Client
	jail  *apijail.Jail
}

func (t *remoteTarget) ID() string { return id(t.jail.Metadata.Name) }

func (t *remoteTarget) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	c, err := fetch[jailapi.Comparison](ctx, t.agent, jailapi.DiffJail, t.jail.Metadata.Name, t.jail)
	return fromFields(c.Declared), fromFields(c.Observed), err
}

// fromFields converts the declared or the observed fields of a server's comparison to a drift.State.
func fromFields(side []jailapi.Field) drift.State {
	state := make(drift.State, len(side))
	for i, sent := range side {
		field := drift.Field{Path: sent.Path, Value: sent.Value, Note: sent.Note}
		switch {
		case sent.Unknown != "":
			field.Value = drift.Unknown{Kind: sent.Kind, Reason: sent.Unknown}
		case sent.Skip != "":
			field.Value = drift.Skip{Value: sent.Value, Reason: sent.Skip}
		}

		state[i] = field
	}

	return state
}
