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
)

func ingressKind() plugin.Kind {
	return clusterKind[apijail.Ingress, clusterapi.Ingress]{
		name: apijail.IngressKind, read: apijail.ReadIngress,
		get: clusterapi.GetIngress, put: clusterapi.PutIngress, diff: clusterapi.DiffIngress, delete: clusterapi.DeleteIngress,
		progress: func(i clusterapi.Ingress) (string, bool) { return cmp.Or(i.LastError, i.Message), i.Ready },
	}.kind("ingresses", getIngresses)
}

func getIngresses(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	all, l, err := list[clusterapi.Ingress](ctx, settingsOf(env), clusterapi.GetIngresses, clusterapi.GetIngress, name)
	l.Rows = [][]string{{"NAME", "READY", "HOSTS", "BACKEND", "NODE", "EXPIRES", "MESSAGE"}}
	for _, i := range all {
		backends, expires := fmt.Sprintf("%s:%d", i.Backend.Service, i.Backend.Port), ""
		for _, r := range i.Paths {
			backends += fmt.Sprintf(",%s=%s:%d", r.Prefix, r.Backend.Service, r.Backend.Port)
		}
		if !i.Expires.IsZero() {
			expires = i.Expires.UTC().Format(time.DateOnly)
		}
		l.Rows = append(l.Rows, []string{i.Name, strconv.FormatBool(i.Ready), strings.Join(i.Hosts, ","), backends, i.Node, expires, cmp.Or(i.LastError, i.Message)})
	}
	return l, err
}
