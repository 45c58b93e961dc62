package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/secret"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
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
		Apply:      applySecret,
		Get:        getSecrets,
		Delete:     removeSecret,
	}
}

// forSecrets drops --node, which may be meant for the jails of the same command.
func (s Settings) forSecrets() *Settings {
	if s.Context != "" {
		s.Node = ""
	}

	return &s
}

func secretTarget(env plugin.Env, doc *apijail.Secret) clusterTarget {
	return clusterTarget{
		cluster:  settingsOf(env).forSecrets(),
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

// applySecret stores a Secret. It waits for the jails that try the new values, and with --wait for all
// jails and services that get them.
func applySecret(ctx context.Context, env plugin.Env, doc plugin.Doc, dryRun bool) drift.Result {
	parsed, err := apijail.ReadSecret(doc.Value)
	if err != nil {
		return drift.Result{Target: doc.Source, Err: report.Invalid(err)}
	}

	s := settingsOf(env).forSecrets()

	target := secretTarget(env, parsed)
	target.cluster.query = s.replacingQuery(ctx, env, parsed)

	if dryRun {
		steps, err := target.plan(ctx)

		return drift.Result{Target: target.id, Steps: steps, Err: err}
	}

	change, err := fetch[jailapi.SecretChange](ctx, target.cluster, jailapi.PutSecret, target.name, parsed)
	result := drift.Result{
		Target:  target.id,
		Changed: change.Changed,
		Steps:   outcomes(secret.UpdateSteps(change.Updated)),
		Err:     err,
	}

	for _, user := range change.Updated {
		if err := s.awaitUser(ctx, env, target.name, user); err != nil {
			result.Err = errors.Join(result.Err, fmt.Errorf("%s: %w", user, err))
		}
	}

	return result
}

// replacingQuery names the users of a Secret whose documents are in the same apply, and need no key that it
// loses. They get the new values together with those documents.
func (s *Settings) replacingQuery(ctx context.Context, env plugin.Env, doc *apijail.Secret) string {
	values := doc.Values()

	refersToLost := func(ref apijail.SecretKeyRef) bool {
		_, stays := values[ref.Key]

		return ref.Name == doc.Metadata.Name && !stays
	}

	// It may be new, and the next request reports any other error.
	stored, _ := fetch[jailapi.SecretStatus](ctx, s, jailapi.GetSecret, doc.Metadata.Name, nil)
	if len(stored.UsedBy) == 0 {
		return ""
	}

	query := url.Values{}
	for _, other := range env.Submitted {
		user, spec := workloadOf(other)
		if !slices.Contains(stored.UsedBy, user) {
			continue
		}

		if !slices.ContainsFunc(slices.Concat(spec.SecretKeys(), spec.LoginKeys()), refersToLost) {
			query.Add(jailapi.Replacing, user)
		}
	}

	return "?" + query.Encode()
}

// workloadOf returns the ID and the spec of a Jail or a Service. The spec is nil for other documents.
func workloadOf(doc plugin.Doc) (string, *apijail.Spec) {
	if jail, err := apijail.Read(doc.Value); err == nil {
		return id(jail.Metadata.Name), &jail.Spec
	}

	if service, err := apijail.ReadService(doc.Value); err == nil {
		return servicePrefix + service.Metadata.Name, &service.Spec.Template
	}

	return "", nil
}

// awaitUser waits for the update of an object such as jail/db or service/web.
func (s *Settings) awaitUser(ctx context.Context, env plugin.Env, secretName, user string) error {
	if service, isService := strings.CutPrefix(user, servicePrefix); isService {
		if !s.Wait {
			return nil
		}

		_, err := s.awaitRollout(ctx, env, service)

		return err
	}

	ctx, cancel := s.withTimeout(ctx)
	defer cancel()

	first, err := fetch[jailapi.JailStatus](ctx, s, jailapi.GetJail, strings.TrimPrefix(user, id("")), nil)
	if err != nil || first.Record.Stopped {
		return err
	}

	// A failed trial leaves the jail ready on the earlier values, which nobody would notice.
	hasTrial := first.Record.Spec != nil && first.Record.Spec.Spec.UpdateTrial != nil
	if !s.Wait && !hasTrial {
		return nil
	}

	err = s.await(ctx, env, &first, func(now *jailapi.JailStatus, err error) (bool, error) {
		if err != nil {
			return true, err
		}

		done, err := s.settled(&first, now)
		if done && now.FailedUpdate != "" && now.FailedUpdate != first.FailedUpdate {
			err = errors.Join(errors.New(now.FailedUpdate), err)
		}

		return done, err
	})
	if err != nil {
		return err
	}

	return s.checkDelivered(ctx, secretName, first.Name)
}

// checkDelivered fails unless a jail has the current values of a Secret. That it is ready does not prove this:
// another update may have been under way, or this one was taken back before the wait began.
func (s *Settings) checkDelivered(ctx context.Context, secretName, jail string) error {
	status, err := fetch[jailapi.SecretStatus](ctx, s, jailapi.GetSecret, secretName, nil)
	if err != nil {
		return err
	}

	if slices.Contains(status.Outdated, id(jail)) {
		return fmt.Errorf("it still has the earlier values: see keel get jails %s, and apply the Secret again", jail)
	}

	return nil
}

// checkSecrets requires the keys that a spec refers to to exist, or to be created by the same dry run.
func checkSecrets(ctx context.Context, env plugin.Env, spec *apijail.Spec) error {
	keys := map[string][]string{} // by Secret

	for _, planned := range env.Planned {
		if doc, err := apijail.ReadSecret(planned.Value); err == nil {
			keys[doc.Metadata.Name] = secret.Keys(doc.Values())
		}
	}

	s := settingsOf(env).forSecrets()

	for _, ref := range slices.Concat(spec.SecretKeys(), spec.LoginKeys(), spec.BackupKeys()) {
		if _, known := keys[ref.Name]; !known {
			status, err := fetch[jailapi.SecretStatus](ctx, s, jailapi.GetSecret, ref.Name, nil)
			if exitCode(err) == report.ExitNotFound {
				return report.Invalid(secret.Missing(ref.Name))
			}

			if err != nil {
				return err
			}

			keys[ref.Name] = status.Keys
		}

		if !slices.Contains(keys[ref.Name], ref.Key) {
			return report.Invalid(fmt.Errorf("%s %w", ref, secret.ErrMissing))
		}
	}

	return nil
}

func getSecrets(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, listing, err := list[jailapi.SecretStatus](ctx, settingsOf(env), jailapi.GetSecrets, jailapi.GetSecret, name)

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

	return listing, err
}

func removeSecret(ctx context.Context, env plugin.Env, name string) error {
	_, err := settingsOf(env).call(ctx, jailapi.DeleteSecret, name, nil)

	return err
}
