package cli

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

func secretKind() plugin.Kind {
	return plugin.Kind{
		Name:       apijail.SecretKind,
		APIVersion: apijail.APIVersion,
		Plural:     "secrets",
		Order:      beforeWorkloads,
		Settings:   kindSettings,
		Validate:   validate(apijail.ReadSecret),
		Targets:    secretTargets,
		Apply:      applyAll,
		Get:        getSecrets,
		Delete:     removeSecret,

		// A cluster stores a Secret once, and delivers it to whichever node has its jails.
		BindingFlags: []string{"socket", "context-file", "node"},
	}
}

// withoutNode returns a copy of the client that ignores --node in a cluster. Use it for requests that the control plane
// answers itself, since the flag may be meant for the jails of the same command.
func (c Client) withoutNode() *Client {
	if c.Context != "" {
		c.Node = ""
	}

	return &c
}

func secretTarget(env plugin.Env, doc *apijail.Secret) clusterTarget {
	return clusterTarget{
		cluster:  clientOf(env).withoutNode(),
		id:       "secret/" + doc.Metadata.Name,
		name:     doc.Metadata.Name,
		endpoint: jailapi.DiffSecret,
		doc:      doc,
	}
}

func secretTargets(_ context.Context, env plugin.Env, docs []plugin.Doc) ([]drift.Target, error) {
	secrets, errs := parse(docs, apijail.ReadSecret)

	list := make([]drift.Target, len(docs))
	for i, doc := range secrets {
		list[i] = drift.Refused(docs[i].Source, errs[i])
		if doc != nil {
			list[i] = secretTarget(env, doc)
		}
	}

	return list, nil
}

// storeSecret sends the Secret o to the server, which then updates the workloads that use the
// Secret. The result's await function waits for those updates: for all of them with --wait, and
// otherwise only for jails with spec.updateTrial.
func (d *deployment) storeSecret(ctx context.Context, o application.Object) storedObject {
	change, err := fetch[jailapi.SecretChange](ctx, d.forSecret(ctx, o), jailapi.PutSecret, o.Name, o.Document)
	result := drift.Result{
		Target:  o.ID(),
		Changed: change.Changed,
		Steps:   outcomes(secret.UpdateSteps(change.Updated)),
		Err:     err,
	}

	await := func(ctx context.Context) (failures error) {
		for _, user := range change.Updated {
			if err := d.server.withoutNode().awaitUser(ctx, d.env, o.Name, user); err != nil {
				failures = errors.Join(failures, fmt.Errorf("%s: %w", user, err))
			}
		}

		return failures
	}

	return storedObject{Result: result, await: await}
}

// forSecret returns a client for applying or comparing the Secret o. Its requests tell the server
// not to update the workloads that this deployment is about to replace or delete anyway. A replaced
// workload gets the Secret's new values together with its new document.
func (d *deployment) forSecret(ctx context.Context, o application.Object) *Client {
	s := d.server.withoutNode()

	// The error is ignored: the Secret may be new, and the next request reports any other error.
	stored, _ := fetch[jailapi.SecretStatus](ctx, s, jailapi.GetSecret, o.Name, nil)

	declared := d.plan.Store.Where(application.Object.IsDeclared)

	users := slices.Concat(d.plan.Remove, declared).Where(func(user application.Object) bool {
		return slices.Contains(stored.UsedBy, user.ID())
	})

	return s.withQuery(url.Values{jailapi.Replacing: users.IDs()})
}

// awaitUser waits until a workload, such as jail/db or service/web, has been updated with the new values of a Secret.
// Without --wait, it only waits for a jail that tests its new version first (spec.updateTrial).
func (c *Client) awaitUser(ctx context.Context, env plugin.Env, secretName, user string) error {
	if service, isService := strings.CutPrefix(user, servicePrefix); isService {
		if !c.Wait {
			return nil
		}

		_, err := c.awaitRollout(ctx, env, service)

		return err
	}

	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	first, err := fetch[jailapi.JailStatus](ctx, c, jailapi.GetJail, strings.TrimPrefix(user, id("")), nil)
	if err != nil || first.Record.Stopped {
		return err
	}

	// Wait for a trial even without --wait. After a failed trial the jail is ready with the old values, so nobody would
	// notice the failure.
	hasTrial := first.Record.Spec != nil && first.Record.Spec.Spec.UpdateTrial != nil
	if !c.Wait && !hasTrial {
		return nil
	}

	err = c.await(ctx, env, &first, func(now *jailapi.JailStatus, err error) (bool, error) {
		if err != nil {
			return true, err
		}

		done, err := c.settled(&first, now)
		if done && now.FailedUpdate != "" && now.FailedUpdate != first.FailedUpdate {
			err = errors.Join(errors.New(now.FailedUpdate), err)
		}

		return done, err
	})
	if err != nil {
		return err
	}

	return c.checkDelivered(ctx, secretName, first.Name)
}

// checkDelivered returns an error if the jail still uses old values of the named Secret. Even a
// ready jail may do so, for example because its update was rolled back.
func (c *Client) checkDelivered(ctx context.Context, secretName, jail string) error {
	status, err := fetch[jailapi.SecretStatus](ctx, c, jailapi.GetSecret, secretName, nil)
	if err != nil {
		return err
	}

	if slices.Contains(status.Outdated, id(jail)) {
		return fmt.Errorf("the jail still uses the earlier values of the Secret: "+
			"see keel get jails %s, and apply the Secret again", jail)
	}

	return nil
}

func getSecrets(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, listing, err := list[jailapi.SecretStatus](ctx, clientOf(env), jailapi.GetSecrets, jailapi.GetSecret, name)

	listing.Rows = [][]string{{"NAME", "KEYS", "USED-BY", "MESSAGE"}}

	for _, status := range all {
		message := status.Error
		if message == "" && len(status.Outdated) > 0 {
			message = "earlier values are in use by " + strings.Join(status.Outdated, ", ")
		}

		listing.Rows = append(listing.Rows, []string{
			status.Name, strings.Join(status.Keys, ","), strings.Join(status.UsedBy, ","), message,
		})
	}

	groupByApplication(listing, func(i int) map[string]string { return all[i].Labels })

	return listing, err
}

func removeSecret(ctx context.Context, env plugin.Env, name string) error {
	_, err := clientOf(env).call(ctx, jailapi.DeleteSecret, name, nil)

	return err
}
