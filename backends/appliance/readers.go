package appliance

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// A reader answers for every field at and below its path: a declared field that it does
// not mention does not exist on the machine. It changes nothing.
type reader struct {
	path string
	read func(ctx context.Context, m machine) []reading
	// required makes the document of a machine incomplete without this value.
	required bool
}

// readers returns the readers in the order of undeclared values. A field without a
// reader is not compared.
func readers() []reader {
	return []reader{
		{"instance.hostname", readHostname, true},
		{"instance.fqdn", readFQDN, false},
		{"network.managed_by", readManagedBy, false},
		{"network.interfaces", readInterfaces, true},
		{"network.nameservers", readNameservers, false},
		{"network.overlay.wireguard", readWireGuard, false},
		{"tls.acme", readACME, false},
		{"hub.api_key", readHub, false},
		{"security.alerts", readAlerts, true},
		{"security.updates_at_first_boot", readFirstUpdates, true},
		{"users", readUsers, false},
		{"locale.timezone", readTimezone, false},
		{"locale.lang", readLang, false},
		{"database.server", readDatabaseServer, false},
		{"database.client", readDatabaseClient, false},
		{"monitor", readMonitor, false},
	}
}

// covers reports whether p is the path of the reader or below it.
func (r reader) covers(p drift.Path) bool {
	rest := r.path
	for _, name := range p {
		first, after, more := strings.Cut(rest, ".")
		if first != name || !more {
			return first == name
		}
		rest = after
	}
	return false
}

// A reading is what a reader says about one value. diff uses the leaf, inspect all of it.
type reading struct {
	// Leaf has the value, nil for an absent one, or a drift.Unknown, which applies to
	// everything at and below its path. A value and an Unknown may have the same path:
	// diff compares the value, and inspect also reports what is missing from it.
	drift.Field
	source string // of the value, as shown to operators: /etc/hostname
	// remark explains a value that was not read itself but follows from something else.
	remark string
	// secret names a secret that the operator must put into a file. The value is then
	// never read: inspect writes a reference to that file.
	secret string
	// unlisted: only a document that declares the field shows it.
	unlisted bool
	// wanted is the right value of an unlisted field that no document can declare. It
	// follows from other values on the machine. A document that declares something beside
	// the field shows it.
	wanted any
}

// found returns the reading of a value from source.
func found(value any, source string, path ...string) reading {
	return reading{Field: drift.Field{Path: path, Value: value}, source: source}
}

// unread returns the reading of a value that could not be read.
func unread(problem *drift.Unknown, path ...string) reading {
	return reading{Field: drift.Field{Path: path, Value: *problem}}
}

// readAll returns what each reader says. The readers run side by side, because some wait
// for commands. It fails if the root cannot be opened or ctx ends.
func (m machine) readAll(ctx context.Context, all []reader) (found [][]reading, err error) {
	view, err := host.OpenView(m.root)
	if err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	m.files = textFiles{view}
	problem := m.noMachine()
	found = make([][]reading, len(all))
	drift.Parallel(len(all), len(all), func(i int) {
		path := strings.Split(all[i].path, ".")
		defer func() {
			if recover() != nil {
				found[i] = []reading{unread(&drift.Unknown{Kind: drift.Bug, Reason: "its reader stopped: a bug in Keel, please report it"}, path...)}
			}
		}()
		if problem != nil {
			found[i] = []reading{unread(problem, path...)}
			return
		}
		found[i] = all[i].read(ctx, m)
	})
	return found, ctx.Err()
}

// noMachine returns a problem if the root has no /etc, because of a missing mount or a
// wrong path. Its files then say nothing.
func (m machine) noMachine() *drift.Unknown {
	info, err := m.files.Stat("/etc")
	switch {
	case err != nil:
		return problem(m.shown("/etc"), err)
	case !info.IsDir():
		return &drift.Unknown{Kind: drift.Malformed, Reason: m.shown("/etc") + " not readable: is not a directory"}
	}
	return nil
}
