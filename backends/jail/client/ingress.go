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
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func ingressKind() plugin.Kind {
	return clusterKind[apijail.Ingress, clusterapi.Ingress]{
		name:   apijail.IngressKind,
		read:   apijail.ReadIngress,
		after:  apijail.ServiceKind,
		dryRun: checkBackends,
		get:    clusterapi.GetIngress,
		put:    clusterapi.PutIngress,
		diff:   clusterapi.DiffIngress,
		delete: clusterapi.DeleteIngress,
		progress: func(i clusterapi.Ingress) (string, bool) {
			return cmp.Or(i.LastError, i.Message), i.Ready
		},
	}.kind("ingresses", getIngresses)
}

// checkBackends requires each Service to exist, or to be created by the same dry run.
func checkBackends(ctx context.Context, env plugin.Env, doc *apijail.Ingress) error {
	ports := map[string]int{}
	for _, planned := range env.Planned {
		if s, err := apijail.ReadService(planned.Value); err == nil {
			ports[s.Metadata.Name] = s.Spec.Port
		}
	}

	for _, r := range doc.Spec.Routes() {
		name := r.Backend.Service
		port, planned := ports[name]
		switch {
		case !planned: // the control plane has checked the port
			_, err := settingsOf(env).call(ctx, clusterapi.GetService, name, nil)
			if exitCode(err) == report.ExitNotFound {
				return &report.ExitError{
					Code: report.ExitInvalid,
					Err:  fmt.Errorf("%w: apply it before the ingress", err),
				}
			}

			if err != nil {
				return err
			}
		case port != r.Backend.Port:
			return &report.ExitError{
				Code: report.ExitConflict,
				Err:  fmt.Errorf("service %s has port %d, not %d: correct the backend", name, port, r.Backend.Port),
			}
		}
	}

	return nil
}

func getIngresses(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, l, err := list[clusterapi.Ingress](ctx, settingsOf(env), clusterapi.GetIngresses, clusterapi.GetIngress, name)
	l.Rows = [][]string{{"NAME", "READY", "HOSTS", "BACKEND", "NODE", "EXPIRES", "MESSAGE"}}
	for _, i := range all {
		backends := fmt.Sprintf("%s:%d", i.Backend.Service, i.Backend.Port)
		expires := ""

		for _, r := range i.Paths {
			backends += fmt.Sprintf(",%s=%s:%d", r.Prefix, r.Backend.Service, r.Backend.Port)
		}

		if !i.Expires.IsZero() {
			expires = i.Expires.UTC().Format(time.DateOnly)
		}

		l.Rows = append(l.Rows, []string{
			i.Name,
			strconv.FormatBool(i.Ready),
			strings.Join(i.Hosts, ","),
			backends,
			i.Node,
			expires,
			cmp.Or(i.LastError, i.Message),
		})
	}

	return l, err
}
