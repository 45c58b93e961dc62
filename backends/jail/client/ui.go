package client

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/ui"
)

// expiryWarning matches the alert KeelIngressCertificateExpiring.
const expiryWarning = 10 * 24 * time.Hour

type uiSettings struct {
	Settings
	ui.Options
}

// UICommand returns keel ui for a jail cluster or a single host.
func UICommand() plugin.Command {
	defaults := func() any { return &uiSettings{Settings: settings()} }

	return ui.Command(defaults, serveUI)
}

func serveUI(ctx context.Context, env plugin.Env, settings any) error {
	s := settings.(*uiSettings)
	source := func(ctx context.Context) ([]ui.Table, error) { return overview(ctx, &s.Settings, env.Now()) }

	return ui.Serve(ctx, env, s.Options, cmp.Or(s.Context, s.Socket), source)
}

// overview shows only statuses. Documents may hold secrets in their files, environment or command.
func overview(ctx context.Context, s *Settings, now time.Time) ([]ui.Table, error) {
	ingresses := rowsOf(clusterapi.GetIngresses, func(i clusterapi.Ingress) []ui.Cell {
		return ingressRow(i, now)
	})

	sections := []struct {
		title       string
		columns     string
		clusterOnly bool
		rows        func(context.Context, *Settings) ([]ui.Row, error)
	}{
		{"Nodes", "Name Status Address Platform Jails CPU Memory Message", true, rowsOf(clusterapi.GetNodes, nodeRow)},
		{"Services", "Name Status Ready Updated Address Message", true, rowsOf(clusterapi.GetServices, serviceRow)},
		{"Ingresses", "Name Status Hosts Service Node Certificate Message", true, ingresses},
		{"Jails", "Name Status Node Address Restarts Message", false, rowsOf(jailapi.GetJails, jailRow)},
		{"Volumes", "Name Node Size Jails", false, rowsOf(jailapi.GetVolumes, volumeRow)},
	}

	var tables []ui.Table
	for _, section := range sections {
		if section.clusterOnly && s.Context == "" {
			continue
		}

		rows, err := section.rows(ctx, s)
		if err != nil {
			return nil, err
		}

		tables = append(tables, ui.Table{Title: section.title, Columns: strings.Fields(section.columns), Rows: rows})
	}

	return tables, nil
}

func rowsOf[T any](endpoint string, cells func(T) []ui.Cell) func(context.Context, *Settings) ([]ui.Row, error) {
	return func(ctx context.Context, s *Settings) ([]ui.Row, error) {
		objects, err := fetch[[]T](ctx, s, endpoint, "", nil)
		rows := make([]ui.Row, len(objects))
		for i, o := range objects {
			rows[i].Cells = cells(o)
		}

		return rows, err
	}
}

func nodeRow(n clusterapi.Node) []ui.Cell {
	status := ui.Cell{Text: n.Status, State: ui.Pending}
	switch {
	case n.Status == clusterapi.Dead, n.Status == clusterapi.Held:
		status.State = ui.Failed
	case n.Cordoned:
		status.Text += ", cordoned"
	case n.Status == clusterapi.Alive && n.Message == "":
		status.State = ui.OK
	}

	used := n.Committed
	total := n.Capacity

	return []ui.Cell{
		{Text: n.Name},
		status,
		{Text: n.Address},
		{Text: n.Platform},
		{Text: strconv.Itoa(len(n.Jails))},
		{
			Text: fmt.Sprintf("%g/%g", float64(used.CPU)/100, float64(total.CPU)/100),
			Bar:  &ui.Bar{Value: used.CPU, Max: total.CPU},
		},
		{
			Text: fmt.Sprintf("%.1f/%.1f GiB", float64(used.Memory)/(1<<30), float64(total.Memory)/(1<<30)),
			Bar:  &ui.Bar{Value: used.Memory, Max: total.Memory},
		},
		{Text: n.Message},
	}
}

func serviceRow(s clusterapi.Service) []ui.Cell {
	status := ui.Cell{Text: "Not converged", State: ui.Pending}
	ready := len(s.Endpoints)
	switch {
	case s.Converged:
		status = ui.Cell{Text: "Ready", State: ui.OK}
	case ready == 0 && s.Replicas > 0:
		status = ui.Cell{Text: "Unavailable", State: ui.Failed}
	}

	return []ui.Cell{
		{Text: s.Name},
		status,
		{Text: fmt.Sprintf("%d/%d", ready, s.Replicas), Bar: &ui.Bar{Value: int64(ready), Max: int64(s.Replicas)}},
		{Text: strconv.Itoa(s.Updated)},
		{Text: s.Address},
		{Text: s.Message},
	}
}

func ingressRow(i clusterapi.Ingress, now time.Time) []ui.Cell {
	status := ui.Cell{Text: "Pending", State: ui.Pending}
	switch {
	case i.LastError != "":
		status = ui.Cell{Text: "Failing", State: ui.Failed}
	case i.Ready:
		status = ui.Cell{Text: "Ready", State: ui.OK}
	}

	date := i.Expires.UTC().Format(time.DateOnly)
	certificate := ui.Cell{Text: "expires " + date, State: ui.OK}
	left := i.Expires.Sub(now)

	switch {
	case i.Expires.IsZero():
		certificate = ui.Cell{Text: "none"}
	case left <= 0:
		certificate = ui.Cell{Text: "expired " + date, State: ui.Failed}
	case left < expiryWarning:
		certificate.State = ui.Pending
	}

	return []ui.Cell{
		{Text: i.Name},
		status,
		{Text: strings.Join(i.Hosts, ", ")},
		{Text: i.Backend.Service},
		{Text: i.Node},
		certificate,
		{Text: cmp.Or(i.LastError, i.Message)},
	}
}

func jailRow(j jailapi.JailStatus) []ui.Cell {
	status := ui.Cell{Text: string(j.Phase), State: ui.Pending}
	stopped := j.Phase == jailapi.Stopped
	switch {
	case j.LastError != "", j.Phase == jailapi.BackOff, j.Phase == jailapi.Unknown:
		status.State = ui.Failed
	case j.Ready, stopped && j.Record.Stopped:
		status.State = ui.OK
	case stopped && j.LastExit != nil:
		status.State = ui.Failed
		if lastExit(j.LastExit) == "0" && j.LastExit.Reason == "" { // a failed liveness probe is a reason
			status.State = ui.OK
		}
	}

	return []ui.Cell{
		{Text: j.Name},
		status,
		{Text: j.Node},
		{Text: j.Address},
		{Text: strconv.Itoa(j.Restarts)},
		{Text: cause(&j)},
	}
}

func volumeRow(v jailapi.Volume) []ui.Cell {
	return []ui.Cell{{Text: v.Name}, {Text: v.Node}, {Text: size(v.Size)}, {Text: strings.Join(v.Jails, ", ")}}
}
