package client

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/plugin"
)

// getJails lists jails with their status.
func getJails(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	jails, l, err := list[jailapi.JailStatus](ctx, settingsOf(env), jailapi.GetJails, jailapi.GetJail, name)
	l.Wide = []string{"PORTS", "PID", "LAST EXIT", "IMAGE", "CPU", "MEMORY", "VOLUMES"}

	l.Rows = [][]string{{
		"NAME", "PHASE", "READY", "RESTARTS", "ADDRESS", "PORTS", "PID", "LAST EXIT", "IMAGE", "CPU",
		"MEMORY", "VOLUMES", "MESSAGE",
	}}
	for _, j := range jails {
		image := ""
		ports := ""
		if j.Record.Spec != nil {
			image = j.Record.Spec.Spec.Image
			ports = strings.ReplaceAll(strings.Trim(fmt.Sprint(j.Record.Spec.Spec.Ports), "[]"), " ", ",")
		}

		volumes := make([]string, len(j.Volumes))
		for i, v := range j.Volumes {
			volumes[i] = v.Name
		}

		message := cause(&j)
		if message == "" {
			message = j.Limits.NotEnforced
		}

		l.Rows = append(l.Rows, []string{
			j.Name,
			phase(&j),
			strconv.FormatBool(j.Ready),
			strconv.Itoa(j.Restarts),
			j.Address,
			ports,
			number(j.PID),
			lastExit(j.LastExit),
			image,
			string(j.Limits.CPU),
			string(j.Limits.Memory),
			strings.Join(volumes, ","),
			message,
		})
	}

	settingsOf(env).addNodeColumn(l, func(i int) string { return jails[i].Node })
	return l, err
}

// phase returns the phase, and when the agent acts again.
func phase(j *jailapi.JailStatus) string {
	if j.Phase == jailapi.BackOff && j.Backoff.RetryIn != nil {
		return fmt.Sprintf("%s (%ds)", j.Phase, *j.Backoff.RetryIn)
	}
	return string(j.Phase)
}

// cause reports why a jail is in its phase: its last error, or how its command exited.
func cause(j *jailapi.JailStatus) string {
	if j.LastError == "" &&
		j.Message == "" &&
		j.LastExit != nil &&
		(j.Phase == jailapi.BackOff || j.Phase == jailapi.Stopped) {
		return j.LastExit.String()
	}

	return cmp.Or(j.LastError, j.Message)
}

func lastExit(e *jailapi.Exit) string {
	switch {
	case e == nil:
		return ""
	case e.Code == nil:
		return "unknown"
	}

	if e.Reason == jailapi.OOMKilled {
		return e.Reason
	}

	return strconv.Itoa(*e.Code)
}

func number(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

// getVolumes lists volumes.
func getVolumes(ctx context.Context, env plugin.Env, name string) (plugin.Listing, error) {
	volumes, l, err := list[jailapi.Volume](ctx, settingsOf(env), jailapi.GetVolumes, jailapi.GetVolume, name)
	l.Rows = [][]string{{"NAME", "SIZE", "JAILS"}}
	for _, v := range volumes {
		l.Rows = append(l.Rows, []string{v.Name, size(v.Size), strings.Join(v.Jails, ",")})
	}

	settingsOf(env).addNodeColumn(l, func(i int) string { return volumes[i].Node })
	return l, err
}

// size formats bytes as documents have them: 8G.
func size(bytes int64) string {
	if bytes == 0 {
		return ""
	}

	unit := 0
	for ; unit < 4 && bytes%1024 == 0; unit++ {
		bytes /= 1024
	}

	return strconv.FormatInt(bytes, 10) + []string{"", "K", "M", "G", "T"}[unit]
}

// list requests all objects, or for the named one. The Listing has no table yet.
func list[T any](ctx context.Context, s *Settings, all, one, name string) (objects []T, l plugin.Listing, err error) {
	if name == "" {
		got, err := s.call(ctx, all, "", nil)
		if err == nil {
			err = got.decode(&objects)
		}

		return objects, plugin.Listing{Object: objects}, err
	}

	objects = make([]T, 1)

	got, err := s.call(ctx, one, name, nil)
	if err == nil {
		err = got.decode(&objects[0])
	}

	return objects, plugin.Listing{Object: objects[0]}, err
}
