package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func ingresses() clusterKind[apijail.Ingress, clusterapi.Ingress] {
	return clusterKind[apijail.Ingress, clusterapi.Ingress]{
		name:   apijail.IngressKind,
		read:   apijail.ReadIngress,
		order:  afterWorkloads,
		get:    jailapi.GetIngress,
		put:    jailapi.PutIngress,
		diff:   jailapi.DiffIngress,
		delete: jailapi.DeleteIngress,
		progress: func(i clusterapi.Ingress) (string, bool) {
			return cmp.Or(i.LastError, i.Message), i.Ready
		},
		failure: func(i clusterapi.Ingress) error {
			if i.Refused {
				return errors.New(i.LastError)
			}

			return nil
		},
	}
}

func (d *deployment) checkIngress(ctx context.Context, o application.Object) verdict {
	spec := &o.Document.(*apijail.Ingress).Spec

	replaced := slices.Concat(d.plan.Remove.OfKind(apijail.IngressKind), d.plan.Store.OfKind(apijail.ServiceKind))
	server := d.server.withQuery(url.Values{jailapi.Replacing: replaced.IDs()})
	v := server.checkDocument(ctx, jailapi.DiffIngress, o)

	for _, route := range spec.ServiceRoutes() {
		if v.refusal == nil {
			v.refusal = d.checkBackend(ctx, route.Backend)
		}
	}

	for _, name := range spec.SecretNames() {
		if v.refusal == nil {
			v.refusal = d.checkPasswords(ctx, name)
		}
	}

	return v
}

// checkPasswords checks the named Secret, which an Ingress uses for basic authentication. If the Secret is part of the
// deployment, its passwords must be valid. Otherwise the Secret must already exist, and the server checks its passwords
// when it stores the Ingress.
func (d *deployment) checkPasswords(ctx context.Context, name string) error {
	planned, _ := d.plan.Store.Find(application.Object{Kind: apijail.SecretKind, Metadata: apijail.Metadata{Name: name}})

	if doc, isPlanned := planned.Document.(*apijail.Secret); isPlanned {
		_, err := secret.PasswordFile(name, func(string) (apijail.SecretData, error) { return doc.Values(), nil })

		return report.Invalid(err)
	}

	_, err := d.server.call(ctx, jailapi.GetSecret, name, nil)
	if exitCode(err) == report.ExitNotFound {
		return report.Invalid(secret.Missing(name))
	}

	return err
}

// checkBackend fails unless the backend of an Ingress exists or is part of the deployment. The backend is a Service in
// a cluster, and a Jail on a single host.
func (d *deployment) checkBackend(ctx context.Context, backend apijail.Backend) error {
	wanted := application.Object{Kind: apijail.ServiceKind, Metadata: apijail.Metadata{Name: backend.Service}}
	endpoint := jailapi.GetService

	if d.server.Context == "" {
		wanted.Kind = apijail.Kind
		endpoint = jailapi.GetJail
	}

	planned, isPlanned := d.plan.Store.Find(wanted)

	if service, ok := planned.Document.(*apijail.Service); ok {
		if err := service.Spec.CheckBackendPort(backend.Service, backend.Port); err != nil {
			return conflict("%w", err)
		}
	}

	if isPlanned {
		return nil
	}

	_, err := d.server.call(ctx, endpoint, backend.Service, nil)
	if exitCode(err) == report.ExitNotFound {
		return report.Invalid(fmt.Errorf("%w: apply the backend before the ingress", err))
	}

	return err
}

func getIngresses(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, listing, err := list[clusterapi.Ingress](
		ctx, clientOf(env), jailapi.GetIngresses, jailapi.GetIngress, name,
	)

	listing.Rows = [][]string{{"NAME", "READY", "HOSTS", "BACKEND", "NODE", "EXPIRES", "MESSAGE"}}
	for _, ingress := range all {
		backends := ingress.Backend.String()
		expires := ""

		for _, route := range ingress.Paths {
			backends += fmt.Sprintf(",%s=%s", route.Prefix, route.Backend)
		}

		if !ingress.Expires.IsZero() {
			expires = ingress.Expires.UTC().Format(time.DateOnly)
		}

		listing.Rows = append(listing.Rows, []string{
			ingress.Name,
			strconv.FormatBool(ingress.Ready),
			strings.Join(ingress.Hosts, ","),
			backends,
			strings.Join(ingress.Nodes(), ","),
			expires,
			cmp.Or(ingress.LastError, ingress.Message),
		})
	}

	groupByApplication(listing, func(i int) map[string]string { return all[i].Labels })

	return listing, err
}

// hasOtherNodes reports whether an Ingress is served by more than one node, and is known to work on all of them.
func (c *Client) hasOtherNodes(ctx context.Context, name string) bool {
	ingress, err := fetch[clusterapi.Ingress](ctx, c, jailapi.GetIngress, name, nil)

	return err == nil && ingress.Ready && ingress.Message == "" && len(ingress.Others) > 0
}
