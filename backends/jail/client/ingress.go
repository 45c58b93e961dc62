package client

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func ingressKind() plugin.Kind {
	return clusterKind[apijail.Ingress, clusterapi.Ingress]{
		name:   apijail.IngressKind,
		read:   apijail.ReadIngress,
		order:  afterWorkloads,
		dryRun: checkBackends,
		get:    jailapi.GetIngress,
		put:    jailapi.PutIngress,
		diff:   jailapi.DiffIngress,
		delete: jailapi.DeleteIngress,
		progress: func(i clusterapi.Ingress) (string, bool) {
			return cmp.Or(i.LastError, i.Message), i.Ready
		},
	}.kind("ingresses", getIngresses)
}

// checkBackends requires each Service to exist, or to be created by the same dry run.
func checkBackends(ctx context.Context, env plugin.Env, doc *apijail.Ingress) error {
	services := map[string]*apijail.Service{}

	for _, planned := range env.Planned {
		if service, err := apijail.ReadService(planned.Value); err == nil {
			services[service.Metadata.Name] = service
		}
	}

	for _, route := range doc.Spec.Routes() {
		backend := route.Backend

		planned := services[backend.Service]
		if planned == nil { // the control plane has checked the port
			if err := requireService(ctx, settingsOf(env), backend.Service); err != nil {
				return err
			}

			continue
		}

		if err := planned.Spec.CheckBackendPort(backend.Service, backend.Port); err != nil {
			return &report.ExitError{Code: report.ExitConflict, Err: err}
		}
	}

	return nil
}

func requireService(ctx context.Context, s *Settings, name string) error {
	_, err := s.call(ctx, jailapi.GetService, name, nil)
	if exitCode(err) == report.ExitNotFound {
		return &report.ExitError{Code: report.ExitInvalid, Err: fmt.Errorf("%w: apply it before the ingress", err)}
	}

	return err
}

func getIngresses(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, listing, err := list[clusterapi.Ingress](
		ctx, settingsOf(env), jailapi.GetIngresses, jailapi.GetIngress, name,
	)

	listing.Rows = [][]string{{"NAME", "READY", "HOSTS", "BACKEND", "NODE", "EXPIRES", "MESSAGE"}}
	for _, ingress := range all {
		backends := fmt.Sprintf("%s:%d", ingress.Backend.Service, ingress.Backend.Port)
		expires := ""

		for _, route := range ingress.Paths {
			backends += fmt.Sprintf(",%s=%s:%d", route.Prefix, route.Backend.Service, route.Backend.Port)
		}

		if !ingress.Expires.IsZero() {
			expires = ingress.Expires.UTC().Format(time.DateOnly)
		}

		listing.Rows = append(listing.Rows, []string{
			ingress.Name,
			strconv.FormatBool(ingress.Ready),
			strings.Join(ingress.Hosts, ","),
			backends,
			ingress.Node,
			expires,
			cmp.Or(ingress.LastError, ingress.Message),
		})
	}

	return listing, err
}
