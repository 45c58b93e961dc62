package database

import (
	"context"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// readRedis queries the running Redis server for its replication state, on the port that redis.conf specifies.
func readRedis(ctx context.Context, insp observe.Inspector) (s server, problem *drift.Unknown) {
	options, problem := redisConf(insp)
	if problem != nil {
		return s, problem
	}

	cli := []string{"redis-cli", "INFO"}
	for _, o := range options {
		if o.Name == "port" && len(o.Args) == 1 {
			s.port = o.Args[0]
			cli = []string{"redis-cli", "-p", o.Args[0], "INFO"}
		}
	}

	texts, problem := queryAll(ctx, insp, cli, "replication", "cluster", "server")
	if problem != nil {
		return s, problem
	}

	info := parseKeyValues(strings.Join(texts, "\n"))
	s = server{source: "redis-cli INFO replication", port: info["tcp_port"]}
	switch {
	case info["cluster_enabled"] == "1":
		return s, &drift.Unknown{
			Kind:   drift.Unsupported,
			Reason: "the server is in a Redis cluster, which the spec does not support",
		}
	case info["role"] == "slave":
		s.role = "replica"
		s.primaryHost = info["master_host"]
		s.primaryPort = info["master_port"]
	case info["role"] != "master":
		return s, &drift.Unknown{Kind: drift.Malformed, Reason: "redis-cli INFO replication reports no known role"}
	case info["connected_slaves"] == "" || info["cluster_enabled"] == "":
		return s, &drift.Unknown{
			Kind:   drift.Malformed,
			Reason: "redis-cli INFO lacks connected_slaves or cluster_enabled",
		}
	case info["connected_slaves"] != "0":
		s.role = "primary"
	default:
		s.role = "standalone"
	}

	return s, nil
}

// redisConf returns the port directives of redis.conf and of the files that it includes.
func redisConf(insp observe.Inspector) ([]conf.Directive, *drift.Unknown) {
	name := "/etc/redis/redis.conf"
	if exists, _ := insp.Exists(name); !exists {
		name = "/etc/redis.conf"
	}

	return insp.Directives(name, "", conf.ParseRedis)
}
