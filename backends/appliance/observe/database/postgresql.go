package database

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// readPostgreSQL queries the server for its role, or reads its files on an offline root.
func readPostgreSQL(ctx context.Context, h observe.Host) (s server, problem *drift.Unknown) {
	if !h.Live {
		return postgresFiles(h)
	}
	texts, problem := queryAll(ctx, h, []string{"runuser", "-u", "postgres", "--", "psql", "--no-psqlrc", "-At", "-F", "\t", "-c"},
		"SELECT pg_is_in_recovery(), (SELECT count(*) FROM pg_stat_replication), current_setting('port')",
		"SELECT conninfo FROM pg_stat_wal_receiver",
		"SELECT current_setting('primary_conninfo')",
		"SELECT address, netmask, error IS NOT NULL FROM pg_hba_file_rules WHERE error IS NOT NULL OR type <> 'local' AND 'replication' = ANY(database) AND auth_method <> 'reject'")
	if problem != nil {
		return s, problem
	}
	state := strings.Split(strings.TrimSpace(texts[0]), "\t")
	if len(state) != 3 {
		return s, &drift.Unknown{Kind: drift.Malformed, Reason: "psql returned unexpected output for pg_is_in_recovery()"}
	}
	s = server{role: "standalone", source: "psql", port: state[2]}
	for _, line := range conf.Lines(texts[3]) {
		columns := strings.Split(line, "\t")
		if len(columns) != 3 || columns[2] == "t" {
			return s, &drift.Unknown{Kind: drift.Malformed, Reason: "pg_hba.conf has an error"}
		}
		s.allow(columns[0], columns[1])
	}
	switch {
	case state[0] == "t":
		s.role = "replica"
		for _, text := range texts[1:3] {
			host, port, err := conf.ParseConninfo(strings.TrimSpace(text))
			if err == nil && s.primaryHost == "" {
				s.primaryHost, s.primaryPort = host, port
			}
		}
	case state[1] != "0" || len(s.allowed) > 0:
		s.role = "primary"
	}
	return s, nil
}

// allow adds a client that may replicate, unless it is this host.
func (s *server) allow(address, mask string) {
	if p, ok := conf.Prefix(address, mask); ok {
		address = p.String()
	}
	if !localOrigin(address) && !slices.Contains(s.allowed, address) {
		s.allowed = append(s.allowed, address)
	}
}

// postgresConf returns the configuration file of the only cluster.
func postgresConf(h observe.Host) (string, *drift.Unknown) {
	var all []string
	for _, pattern := range []string{"/etc/postgresql/*/*/postgresql.conf", "/var/lib/pgsql/data/postgresql.conf", "/var/lib/postgresql/data/postgresql.conf"} {
		names, problem := h.GlobExisting(pattern)
		if problem != nil {
			return "", problem
		}
		all = append(all, names...)
	}
	if len(all) != 1 {
		return "", &drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf("%d clusters have a postgresql.conf, but only one is supported", len(all))}
	}
	return all[0], nil
}

// postgresSettings returns the settings of the cluster, and its data directory. Those of
// ALTER SYSTEM are there and take precedence.
func postgresSettings(h observe.Host) (settings map[string][]string, name, data string, problem *drift.Unknown) {
	name, problem = postgresConf(h)
	if problem != nil {
		return nil, "", "", problem
	}
	settings, data = map[string][]string{}, path.Dir(name)
	for _, file := range []func() string{
		func() string { return name },
		func() string { return path.Join(data, "postgresql.auto.conf") },
	} {
		all, problem := h.Directives(file(), ".conf", conf.ParsePostgreSQL)
		if problem != nil {
			return nil, "", "", problem
		}
		for _, d := range all {
			settings[d.Name] = d.Args
		}
		if dir := settings["data_directory"]; dir != nil {
			data = dir[0]
		}
	}
	return settings, name, data, nil
}

func postgresFiles(h observe.Host) (s server, problem *drift.Unknown) {
	settings, name, data, problem := postgresSettings(h)
	if problem != nil {
		return s, problem
	}
	s = server{role: "standalone", source: h.DisplayPath(name)}
	if port := settings["port"]; port != nil {
		s.port = port[0]
	}
	initialized, problem := h.Exists(path.Join(data, "PG_VERSION"))
	if problem != nil {
		return s, problem
	}
	if !initialized {
		return s, &drift.Unknown{Kind: drift.Absent, Reason: h.DisplayPath(data) + " has no data of PostgreSQL: mount the file system with them"}
	}
	recovery := path.Join(data, "recovery.conf") // of PostgreSQL 11 and older
	old, problem := h.Exists(recovery)
	if problem != nil {
		return s, problem
	}
	if old {
		return s, &drift.Unknown{Kind: drift.Unsupported, Reason: h.DisplayPath(recovery) + " decides it, which keel does not read"}
	}
	standby, problem := h.Exists(path.Join(data, "standby.signal"))
	if problem != nil {
		return s, problem
	}
	if standby {
		s.role = "replica"
		if primary := settings["primary_conninfo"]; primary != nil {
			s.primaryHost, s.primaryPort = primary[0], primary[1]
		}
		return s, nil
	}
	hba := path.Join(path.Dir(name), "pg_hba.conf")
	if file := settings["hba_file"]; file != nil {
		hba = file[0]
	}
	file := h.ReadFile(hba)
	if !file.OK() {
		return s, file.Problem
	}
	rules, err := conf.ParseHBA(file.Text)
	if err != nil {
		return s, &drift.Unknown{Kind: drift.Malformed, Reason: file.Source + " " + err.Error()}
	}
	for _, r := range rules {
		if r.Path != "" {
			return s, &drift.Unknown{Kind: drift.Unsupported, Reason: fmt.Sprintf("%s line %d includes other rules, which keel does not follow", file.Source, r.Line)}
		}
		if r.Type != "local" && r.Method != "reject" && slices.Contains(r.Databases, conf.HBAName{Text: "replication"}) {
			s.allow(r.Address, "")
		}
	}
	if len(s.allowed) > 0 {
		s.role = "primary"
	}
	return s, nil
}

// postgresListen reads listen_addresses. Its default is the addresses of localhost.
func postgresListen(h observe.Host) ([]string, string, *drift.Unknown) {
	settings, name, _, problem := postgresSettings(h)
	if problem != nil {
		return nil, "", problem
	}
	listen := []string{"localhost"}
	if list := settings["listen_addresses"]; list != nil {
		listen = listenWords(strings.ReplaceAll(list[0], "*", "0.0.0.0,::")) // a socket for each family
	}
	if slices.Contains(listen, "localhost") {
		return nil, "", &drift.Unknown{Kind: drift.Offline, Reason: h.DisplayPath(name) + " lets it listen on localhost, whose addresses only the running system knows"}
	}
	return listen, h.DisplayPath(name), nil
}
