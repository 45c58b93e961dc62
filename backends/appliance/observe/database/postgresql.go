package database

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// readPostgreSQL queries the running PostgreSQL server for its replication state. Unless the server is a replica, it
// also reads from pg_hba.conf which clients may replicate.
func readPostgreSQL(ctx context.Context, insp observe.Inspector) (s server, problem *drift.Unknown) {
	client := []string{"runuser", "-u", "postgres", "--", "psql", "--no-psqlrc", "-At", "-F", "\t", "-c"}
	texts, problem := queryAll(ctx, insp, client,
		"SELECT pg_is_in_recovery(), (SELECT count(*) FROM pg_stat_replication), current_setting('port')",
		"SELECT conninfo FROM pg_stat_wal_receiver",
		"SELECT current_setting('primary_conninfo')",
		"SELECT f, (SELECT count(error) FROM pg_hba_file_rules), (pg_stat_file(f)).modification > pg_conf_load_time(), "+
			"(SELECT string_agg(rolname, ',') FROM pg_roles WHERE rolcanlogin AND (rolreplication OR rolsuper)) FROM current_setting('hba_file') f")
	if problem != nil {
		return s, problem
	}

	state := strings.Split(strings.TrimSpace(texts[0]), "\t")
	hba := strings.Split(strings.TrimSpace(texts[3]), "\t")
	if len(state) != 3 || len(hba) != 4 {
		return s, observe.Unknownf(drift.Malformed, "psql returned unexpected output")
	}

	inRecovery := state[0] == "t"
	hasReplicas := state[1] != "0"

	s = server{role: "standalone", source: "psql", port: state[2]}
	if inRecovery {
		s.role = "replica"

		for _, text := range texts[1:3] {
			host, port, err := conf.ParseConninfo(strings.TrimSpace(text))
			if err == nil && s.primaryHost == "" {
				s.primaryHost = host
				s.primaryPort = port
			}
		}

		return s, nil
	}

	hbaFile := hba[0]
	hbaRejected := hba[1] != "0"
	hbaChanged := hba[2] == "t"
	roles := strings.Split(hba[3], ",")

	// The rules come from the file because pg_hba_file_rules drops quotes, which distinguish
	// the keyword replication from a database of that name.
	file := insp.ReadFile(hbaFile)
	rules, err := conf.ParseHBA(file.Text)
	switch {
	case !file.OK():
		return s, file.Problem
	case err != nil:
		return s, observe.Unknownf(drift.Malformed, "%s %v", file.Source, err)
	case hbaRejected:
		return s, observe.Unknownf(drift.Malformed, "the server rejects %s: see the view pg_hba_file_rules",
			file.Source)
	case slices.ContainsFunc(rules, includesFile):
		return s, observe.Unknownf(drift.Unsupported, "%s includes other files, which keel does not follow",
			file.Source)
	}

	s.allowed, s.allowedUnknown = replicationOrigins(rules, roles)
	if hbaChanged {
		s.allowedUnknown = file.Source + " changed after the server loaded it: run SELECT pg_reload_conf()"
	}
	if hasReplicas || len(s.allowed) > 0 {
		s.role = "primary"
	}

	return s, nil
}

func includesFile(r conf.HBARule) bool {
	return r.Path != "" ||
		slices.ContainsFunc(r.Databases, func(n conf.HBAName) bool { return strings.HasPrefix(n.Text, "@") })
}

// replicationOrigins returns the remote addresses from which one of the roles may replicate, according to the rules of
// pg_hba.conf.
//
// PostgreSQL uses the first matching rule, so an address is omitted if an earlier reject rule covers it completely. A
// reject rule may also cover only some clients of a later rule. No list of addresses can describe that, so the second
// result then explains why the addresses are unknown.
func replicationOrigins(rules []conf.HBARule, roles []string) (origins []string, unknown string) {
	all := conf.HBAName{Text: "all"}
	mayReplicate := func(n conf.HBAName) bool {
		return n == all || slices.Contains(roles, n.Text) || strings.IndexAny(n.Text, "+@/") == 0
	}

	var rejects []conf.HBARule
	for _, r := range rules {
		forReplication := slices.Contains(r.Databases, conf.HBAName{Text: "replication"})
		if r.Type == "local" || !forReplication || !slices.ContainsFunc(r.Users, mayReplicate) {
			continue
		}

		if r.Method == "reject" {
			rejects = append(rejects, r)
			continue
		}

		if localOrigin(r.Address) || slices.Contains(origins, r.Address) {
			continue
		}

		hidden := false
		for _, reject := range rejects {
			covers, overlaps := relate(reject.Address, r.Address)
			coversUsers := slices.Contains(reject.Users, all) || slices.Equal(reject.Users, r.Users)

			switch {
			case covers && coversUsers && reject.Type == "host":
				hidden = true
			case overlaps:
				unknown = fmt.Sprintf("pg_hba.conf line %d rejects some of the clients that line %d allows",
					reject.Line, r.Line)
			}
		}

		if !hidden {
			origins = append(origins, r.Address)
		}
	}

	return origins, unknown
}

// relate compares two addresses from pg_hba.conf. The first result is true if the first address includes all clients of
// the second. The second result is true if the two may have a client in common. Keel does not resolve host names, so a
// name or keyword is assumed to overlap every address.
func relate(a, b string) (covers, overlaps bool) {
	outer, errA := netip.ParsePrefix(a)
	inner, errB := netip.ParsePrefix(b)
	if errA != nil || errB != nil {
		return a == "all" || a == b, true
	}

	overlaps = outer.Overlaps(inner)
	return overlaps && outer.Bits() <= inner.Bits(), overlaps
}
