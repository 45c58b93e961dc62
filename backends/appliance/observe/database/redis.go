package database

import (
	"cmp"
	"context"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// readRedis queries the server for its role. Offline, only a replica can be recognized.
func readRedis(ctx context.Context, h observe.Host) (s server, problem *drift.Unknown) {
	options, name, problem := redisConf(h)
	cli := []string{"redis-cli", "INFO"}
	for _, o := range options {
		if o.Name == "port" && len(o.Args) == 1 {
			s.port, cli = o.Args[0], []string{"redis-cli", "-p", o.Args[0], "INFO"}
		}
	}
	if !h.Live {
		s.source = h.DisplayPath(name)
		for _, o := range options {
			if o.Name != "replicaof" || len(o.Args) != 2 {
				continue
			}
			s.role, s.primaryHost, s.primaryPort = "replica", o.Args[0], o.Args[1]
			if strings.EqualFold(s.primaryHost, "no") { // "no one" ends an earlier one
				s.role = ""
			}
		}
		if problem == nil && s.role == "" {
			problem = &drift.Unknown{Kind: drift.Offline, Reason: s.source + " names no primary, and only a running server knows whether it has replicas"}
		}
		return s, problem
	}
	texts, problem := queryAll(ctx, h, cli, "replication", "cluster", "server")
	if problem != nil {
		return s, problem
	}
	info := parseKeyValues(strings.Join(texts, "\n"))
	s = server{source: "redis-cli INFO replication", port: info["tcp_port"]}
	switch {
	case info["cluster_enabled"] == "1":
		return s, &drift.Unknown{Kind: drift.Unsupported, Reason: "it is in a Redis cluster, which the spec does not support"}
	case info["role"] == "slave":
		s.role, s.primaryHost, s.primaryPort = "replica", info["master_host"], info["master_port"]
	case info["role"] != "master":
		return s, &drift.Unknown{Kind: drift.Malformed, Reason: "redis-cli INFO replication names no role"}
	case info["connected_slaves"] == "" || info["cluster_enabled"] == "":
		return s, &drift.Unknown{Kind: drift.Malformed, Reason: "redis-cli INFO lacks connected_slaves or cluster_enabled"}
	case info["connected_slaves"] != "0":
		s.role = "primary"
	default:
		s.role = "standalone"
	}
	return s, nil
}

// redisConf reads the configuration file of the server.
func redisConf(h observe.Host) ([]conf.Directive, string, *drift.Unknown) {
	name := "/etc/redis/redis.conf"
	if exists, _ := h.Exists(name); !exists {
		name = "/etc/redis.conf"
	}
	options, problem := h.Directives(name, "", conf.ParseRedis)
	return options, name, problem
}

func redisListen(h observe.Host) ([]string, string, *drift.Unknown) {
	options, name, problem := redisConf(h)
	every := map[string]string{"*": "0.0.0.0", "::*": "::"} // it opens a socket for each family
	listen := []string{"0.0.0.0", "::"}
	for _, o := range options {
		if o.Name != "bind" {
			continue
		}
		listen = nil
		for _, word := range o.Args {
			word = strings.TrimPrefix(word, "-") // optional
			listen = append(listen, cmp.Or(every[word], word))
		}
	}
	return listen, h.DisplayPath(name), problem
}
