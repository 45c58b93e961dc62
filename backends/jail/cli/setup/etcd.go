package setup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"

	"github.com/tlspu/keel/backends/jail/controlplane"
	"github.com/tlspu/keel/core/report"
)

const etcdPort = "2379"

type etcdSettings struct {
	From string `flag:"settings-from" usage:"copy of another control plane's settings file, whose controlplane section this host takes over"`
}

// useEtcd implements keel cluster use-etcd.
func useEtcd(ctx context.Context, s *server, set *etcdSettings) error {
	if len(s.env.Args) == 0 {
		return usage("specify the address of each host with a control plane and an etcd member")
	}

	values, err := sharedSettings(set.From)
	if err != nil {
		return report.Invalid(err)
	}

	var controlPlanes, endpoints []string

	copied, _ := values["addr"].(string)
	port := cmp.Or(portOf(copied), portOf(s.settings.text(controlPlaneSection, "addr")), controlplane.DefaultPort)

	for _, host := range s.env.Args {
		if portOf(host) != "" {
			return usage("specify " + host + " without its port")
		}

		controlPlanes = append(controlPlanes, net.JoinHostPort(host, port))
		endpoints = append(endpoints, "https://"+net.JoinHostPort(host, etcdPort))
	}

	maps.Copy(values, map[string]any{
		"advertise-addr": controlPlanes,
		"store":          "etcd",
		"etcd-endpoints": endpoints,
		"etcd-ca":        "/etc/keel/etcd-ca.crt",
		"etcd-cert":      "/etc/keel/etcd.crt",
		"etcd-key":       "/etc/keel/etcd.key",
	})

	if err := s.settings.update(ctx, controlPlaneSection, values); err != nil {
		return err
	}

	s.printf("Updated %s. The control plane uses etcd from its next start.\n", s.settings.path)

	return nil
}

// sharedSettings returns the control plane's settings in the file at path, without listen addresses that name the
// other host. The result is empty if path is "".
func sharedSettings(path string) (map[string]any, error) {
	values := map[string]any{}
	if path == "" {
		return values, nil
	}

	// readSettings would take a misspelled name for an empty file.
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("settings-from: %w", err)
	}

	file, err := readSettings(path)
	if err != nil {
		return nil, err
	}

	maps.Copy(values, file.sections[controlPlaneSection])

	for _, key := range []string{"addr", "metrics-addr", "health-addr"} {
		address, _ := values[key].(string)
		if host, _, _ := net.SplitHostPort(address); host != "" {
			delete(values, key)
		}
	}

	return values, nil
}
