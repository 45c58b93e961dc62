// Package database reads the role of a database server and the connection settings of its clients.
package database

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// Timeout bounds each database query.
const Timeout = 15 * time.Second

// A server holds the replication state of a database server.
type server struct {
	role        string   // standalone, primary or replica
	port        string   // "" for the default
	primaryHost string   // replicas only
	primaryPort string   // replicas only
	allowed     []string // clients that may replicate from it
	source      string   // for messages
	// readOnly is MariaDB's read_only variable, or "" if the server has none.
	readOnly string
}

// An engine is a kind of database server.
type engine struct {
	name     string
	port     string
	binaries []string // patterns
	// read returns the server's replication state.
	read func(ctx context.Context, h observe.Host) (server, *drift.Unknown)
	// listen reads the addresses that the files let it listen on.
	listen func(h observe.Host) (addresses []string, source string, problem *drift.Unknown)
}

func engines() []engine {
	return []engine{
		{"mariadb", "3306", []string{"/usr/sbin/mariadbd", "/usr/sbin/mysqld"}, readMariaDB, mariadbListen},
		{"postgresql", "5432", []string{"/usr/lib/postgresql/*/bin/postgres"}, readPostgreSQL, postgresListen},
		{"redis", "6379", []string{"/usr/bin/redis-server", "/usr/sbin/redis-server"}, readRedis, redisListen},
	}
}

// ReadServer reads the database server that is installed. Without one, nothing
// below database.server exists.
func ReadServer(ctx context.Context, h observe.Host) []observe.Reading {
	at := func(names ...string) []string { return append([]string{"database", "server"}, names...) }
	var installed []engine
	var binaries []string
	for _, e := range engines() {
		for _, pattern := range e.binaries {
			names, problem := h.GlobExisting(pattern)
			if problem != nil {
				return []observe.Reading{observe.Unreadable(problem, at()...)}
			}
			if len(names) > 0 {
				installed, binaries = append(installed, e), append(binaries, h.DisplayPath(names[0]))
				break
			}
		}
	}
	switch {
	case len(installed) == 0:
		return nil
	case len(installed) > 1:
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: "more than one database server is installed: " + strings.Join(binaries, ", ")}, at()...)}
	}
	e := installed[0]
	s, problem := e.read(ctx, h)
	if problem != nil {
		problem = &drift.Unknown{Kind: problem.Kind, Reason: fmt.Sprintf("%s is installed (%s), but its role is unknown: %s", e.name, binaries[0], problem.Reason)}
		known := []observe.Reading{observe.Found(e.name, binaries[0], at("engine")...), listenAddresses(ctx, h, e, "")}
		for i := range known {
			known[i].Unlisted = true // a document needs the role, too
		}
		return append(known, observe.Unreadable(problem, at()...))
	}
	role := observe.Found(s.role, s.source, at("role")...)
	role.Note = "keel never changes it: a server that becomes a replica loses its data"
	if s.role == "replica" {
		role.Note = "keel never changes it: two servers that accept writes lose data"
	}
	all := []observe.Reading{observe.Found(e.name, binaries[0], at("engine")...), role, listenAddresses(ctx, h, e, s.port)}
	all = append(all, s.replication(e)...)
	if s.readOnly == "" {
		return all
	}
	readOnly := observe.Found(!strings.EqualFold(s.readOnly, "off"), s.source, at("read_only")...)
	readOnly.Unlisted, readOnly.Expected, readOnly.Note = true, s.role == "replica", "applications cannot write"
	if s.role == "replica" {
		readOnly.Note = "a row that an application writes here can stop the replication"
	}
	return append(all, readOnly)
}

// replication returns the replication fields. Those that do not apply to the observed
// role are unknown, so that a role mismatch is a single drift line.
func (s server) replication(e engine) []observe.Reading {
	at := func(names ...string) []string {
		return append([]string{"database", "server", "replication"}, names...)
	}
	unknown := func(reason, name string) observe.Reading {
		return observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: reason}, at(name)...)
	}
	var all []observe.Reading
	switch {
	case s.role != "replica":
		all = append(all, unknown("only a replica has a primary, and the server's role is "+s.role, "primary"))
	case s.primaryHost == "":
		all = append(all, unknown(s.source+" does not name the primary", "primary"))
	default:
		all = append(all, observe.Found(s.primaryHost, s.source, at("primary", "host")...))
		if port, err := strconv.ParseInt(s.primaryPort, 10, 32); err == nil {
			all = append(all, observe.Found(port, s.source, at("primary", "port")...))
		}
	}
	switch {
	case s.role != "primary":
		return append(all, unknown("only a primary has replicas, and the server's role is "+s.role, "allowed_from"))
	case e.name == "redis":
		return append(all, unknown("Redis has no list of clients that may replicate", "allowed_from"))
	}
	return append(all, observe.Found(s.allowed, s.source, at("allowed_from")...))
}

// listenAddresses returns the addresses that the server listens on: on a running system its
// sockets, else those in its files.
func listenAddresses(ctx context.Context, h observe.Host, e engine, port string) observe.Reading {
	at := []string{"database", "server", "listen"}
	if !h.Live {
		listen, source, problem := e.listen(h)
		if problem != nil {
			return observe.Unreadable(problem, at...)
		}
		return observe.Found(listen, source, at...)
	}
	if port == "" {
		port = e.port
	}
	sockets := h.Query(ctx, "ss", "-lntH")
	if !sockets.OK() {
		return observe.Unreadable(sockets.Problem, at...)
	}
	var listen []string
	for _, line := range conf.Lines(sockets.Text) {
		words := conf.Words(line)
		if len(words) < 4 {
			continue
		}
		end := strings.LastIndex(words[3], ":")
		if end < 0 || words[3][end+1:] != port {
			continue
		}
		if a := anyAddress(strings.Trim(words[3][:end], "[]")); !slices.Contains(listen, a) {
			listen = append(listen, a)
		}
	}
	if len(listen) == 0 {
		return observe.Unreadable(&drift.Unknown{Kind: drift.Absent, Reason: fmt.Sprintf("%s lists no socket with port %s", sockets.Source, port)}, at...)
	}
	slices.Sort(listen)
	return observe.Found(listen, sockets.Source, at...)
}

// anyAddress returns the address for a "*", which means both families.
func anyAddress(s string) string {
	if s == "*" {
		return "::"
	}
	return s
}

// localOrigin reports whether a client address is this host.
func localOrigin(s string) bool {
	if s == "" || s == "localhost" {
		return true
	}
	bare, _, _ := strings.Cut(s, "/")
	a, err := netip.ParseAddr(bare)
	return err == nil && a.Unmap().IsLoopback()
}

// queryAll runs queries concurrently and returns their output or the first failure.
func queryAll(ctx context.Context, h observe.Host, argv []string, queries ...string) ([]string, *drift.Unknown) {
	answers := make([]observe.Content, len(queries))
	var all sync.WaitGroup
	for i, query := range queries {
		all.Go(func() { answers[i] = h.QueryTimeout(ctx, Timeout, append(slices.Clone(argv), query)...) })
	}
	all.Wait()
	texts := make([]string, len(queries))
	for i, a := range answers {
		if !a.OK() {
			return nil, a.Problem
		}
		texts[i] = a.Text
	}
	return texts, nil
}
