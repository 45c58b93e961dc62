package regression

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

const (
	// programTimeout bounds one run of a program's test.
	programTimeout = 20 * time.Second
	maxConfig      = 32 << 20 // bytes
)

// A program describes how a program tests its own configuration.
type program struct {
	name string
	// prefix is the start of the paths that the program reads.
	prefix string
	// rest, if set, must match after the prefix. Its groups are ${1} and ${2} in unit and script.
	rest *regexp.Regexp
	// unit reads the files. It is empty if they matter without a service.
	unit string
	// predictsStart is set if the test only foresees what a start of the unit shows for certain.
	predictsStart bool
	// label names the test in messages.
	label string
	// script is the test. It exits with 127 if it cannot tell. If it is empty, test is used.
	script string
	test   func(Host, context.Context) error
	// proxy is set if the program passes connections on to backends.
	proxy *proxy
}

var (
	nothing         = regexp.MustCompile(`^$`)
	postgresCluster = regexp.MustCompile(`^([\d.]+)/(\w[\w.-]*)/`)
	comment         = regexp.MustCompile(`(?m)(^|\s)#.*$`)
	aptSource       = regexp.MustCompile(`^(\.d/[\w.-]+\.(?:list|sources)|)$`)
	serviceFile     = regexp.MustCompile(`^(\w[\w@.:-]*\.service)\b`)
)

// programs returns the table of the tests. To add a program, add a row. If the paths of two rows overlap, the
// narrower one must come first.
func programs() []program {
	nginx := &proxy{config: printNginx, backend: nginxBackend, root: nginxRoot}

	return []program{
		{name: "nginx", prefix: "/etc/nginx/", unit: "nginx.service", label: "nginx -t", script: `nginx -t -q`, proxy: nginx},
		{name: "nginx", prefix: "/usr/local/etc/nginx/", unit: "nginx.service", label: "nginx -t", script: `nginx -t -q`, proxy: nginx},
		{name: "Apache", prefix: "/etc/apache2/", unit: "apache2.service", label: "apache2ctl -t", script: `apache2ctl -t`,
			proxy: &proxy{config: printApache, backend: apacheBackend, root: apacheRoot}},
		{name: "HAProxy", prefix: "/etc/haproxy/", unit: "haproxy.service", label: "haproxy -c", script: testHAProxy,
			proxy: &proxy{config: printHAProxy, backend: haproxyBackend}},
		{name: "PostgreSQL", prefix: "/etc/postgresql/", rest: postgresCluster, unit: "postgresql@${1}-${2}.service",
			label: "postgres -C, pg_hba_file_rules", script: testPostgreSQL},
		{name: "nftables", prefix: "/etc/nftables", unit: "nftables.service",
			label: "nft -c", script: `test -e /etc/debian_version || exit 127; nft -c -f /etc/nftables.conf`},
		{name: "the web server", prefix: "/var/www", test: Host.testDocumentRoots},
		{name: "the web server", prefix: "/srv", test: Host.testDocumentRoots},
		{name: "apt", prefix: "/etc/apt/sources.list", rest: aptSource, label: "apt-get update", script: testAptSource},
		{name: "apt", prefix: "/etc/apt/", label: "apt-get indextargets", script: `apt-get indextargets --no-release-info`},
		{name: "systemd", prefix: "/etc/systemd/system/", rest: serviceFile, unit: "${1}", predictsStart: true,
			label: "systemd-analyze verify", script: testService},
		{name: "fstab", prefix: host.FstabPath, rest: nothing, test: Host.testFstab},
	}
}

// These scripts print the whole configuration of a program.
const (
	printNginx   = `nginx -T -q`
	printApache  = `find -L /etc/apache2/apache2.conf /etc/apache2/*-enabled -name '*.conf' -type f -exec awk 1 {} +`
	printHAProxy = `find -L /etc/haproxy -name '*.cfg' -type f -exec awk 1 {} +`
)

// testAptSource fetches only the Release files of one file's sources, into a directory of its own and without hooks. It
// fails only if a server says that it has none, because an outage or a key that comes later is no fault of the file. A
// trusted source needs no Release file, so then its index counts.
const testAptSource = `test -e "/etc/apt/sources.list$1" || exit 0
dir=$(mktemp -d) && trap 'rm -rf "$dir"' EXIT && chmod 755 "$dir" && mkdir "$dir/lists" || exit 127
echo '#clear APT::Update; Acquire::Retries 0; Acquire::http::Timeout 5;' >"$dir/conf"
grep -Eiq '^[^#]*trusted[=:] *yes' "/etc/apt/sources.list$1" || echo '#clear Acquire::IndexTargets;' >>"$dir/conf"
apt-get -q update -c "$dir/conf" -o Dir::State::lists="$dir/lists" -o Dir::Cache="$dir" \
	-o Dir::Etc::sourcelist="/etc/apt/sources.list$1" -o Dir::Etc::sourceparts=- >"$dir/log" 2>&1
! { grep -q '^  404 ' "$dir/log" && grep -E '^E: .*http.*( does not have a Release file|/Packages +404 )' "$dir/log" >&2; }`

// testHAProxy passes the same files as the unit, which may read more than haproxy.cfg.
const testHAProxy = `if test -e /etc/debian_version; then
	test ! -e /etc/default/haproxy || . /etc/default/haproxy
elif test -d /etc/haproxy/conf.d; then
	EXTRAOPTS='-f /etc/haproxy/conf.d'
fi
haproxy -c -f "${CONFIG:-/etc/haproxy/haproxy.cfg}" $EXTRAOPTS`

// testPostgreSQL tests postgresql.conf, and asks a running server about pg_hba.conf. The view has no type for a line
// that the server cannot parse. It also has errors for harmless lines, such as hostssl before SSL is turned on.
const testPostgreSQL = `cd /
owner=$(stat -c %U "/etc/postgresql/$1/$2") && test -x "/usr/lib/postgresql/$1/bin/postgres" || exit 127
as="setpriv --reuid $owner --regid $(id -g "$owner") --init-groups --reset-env"
$as "/usr/lib/postgresql/$1/bin/postgres" -D "/etc/postgresql/$1/$2" -C port || exit
errors=$($as psql --cluster "$1/$2" -XwAt -d template1 \
	-c "select 'pg_hba.conf, line ' || line_number || ': ' || coalesce(error, 'invalid') from pg_hba_file_rules where type is null") || exit 0
test -z "$errors" || { echo "$errors" >&2; exit 1; }`

// testService fails only for what prevents a start of this unit. systemd-analyze also fails for the flaws of other units,
// and looks for the programs on the host even if the unit has other mounts.
const testService = `command -v systemd-analyze || exit 127
! grep -Eqs '^ *(Root(Directory|Image)|Bind(ReadOnly)?Paths|ExecSearchPath|MountImages|Extension)' \
	"/etc/systemd/system/$1" "/etc/systemd/system/$1.d"/*.conf || exit 127
! systemd-analyze verify --man=no "$1" 2>&1 | grep -F "$1: " | grep -E 'is not executable|Refusing|Failed to create' >&2`

// A Host provides the checks of the programs on a running host.
type Host struct {
	Run   command.Runner
	Files *host.View
	// Root is the directory at which this process sees Files.
	Root string
	// UsesRC is set if rc.d manages the services, and not systemd.
	UsesRC bool
}

// A ProgramCheck is a program's own test of its configuration.
type ProgramCheck struct {
	Check
	// Unit is the full name of the unit that reads the configuration, or "".
	Unit string
	// PredictsStart is set if a restart of Unit makes the check needless.
	PredictsStart bool

	proxy *proxy
}

// AllForFile returns the checks of the programs that read a file.
func (h Host) AllForFile(path string) (checks []ProgramCheck) {
	for _, p := range programs() {
		rest, hasPrefix := strings.CutPrefix(path, p.prefix)
		if !hasPrefix {
			continue
		}

		if p.rest == nil {
			checks = append(checks, h.check(p, p.prefix, nil))
		} else if match := p.rest.FindStringSubmatch(rest); match != nil {
			checks = append(checks, h.check(p, p.prefix+match[0], match[1:]))
		}
	}

	return checks
}

// ForFile returns the first of those checks. The Name of any check is a path for which ForFile returns that check.
func (h Host) ForFile(path string) (_ ProgramCheck, found bool) {
	if checks := h.AllForFile(path); len(checks) > 0 {
		return checks[0], true
	}

	return ProgramCheck{}, false
}

// ForUnit returns the check of the program that a unit runs. Such a program may also read files outside its own
// directory, such as certificates.
func (h Host) ForUnit(unit string) (_ ProgramCheck, found bool) {
	prefix := "/etc/"
	if h.UsesRC {
		prefix = "/usr/local/etc/"
	}

	check, found := h.ForFile(prefix + strings.TrimSuffix(unit, ".service") + "/")

	return check, found && check.Unit == systemd.FullName(unit)
}

func (h Host) check(p program, name string, args []string) ProgramCheck {
	unit := p.unit
	for i, arg := range args {
		unit = strings.ReplaceAll(unit, fmt.Sprintf("${%d}", i+1), arg)
	}

	rejected := errors.New(p.name + " rejects its configuration")

	test := func(ctx context.Context) error {
		if p.test != nil {
			return p.test(h, ctx)
		}

		_, err := h.Run.Run(ctx, command.Cmd{
			Argv:    slices.Concat([]string{"sh", "-c", p.script, "sh"}, args),
			Query:   true,
			Verbose: true,
			Timeout: programTimeout,
		})

		return Verdict(err, rejected, p.label)
	}

	run := func(ctx context.Context) error {
		if err := h.checkInUse(ctx, unit); err != nil {
			return NoVerdict(err)
		}

		err := test(ctx)
		if err != nil && !errors.Is(err, ErrNoVerdict) {
			return test(ctx) // a test may resolve names, and one lost packet must not decide about a change
		}

		return err
	}

	return ProgramCheck{
		Check:         Check{Name: name, Run: run, Redacted: errors.New("the test of " + p.name + " fails")},
		Unit:          unit,
		PredictsStart: p.predictsStart,
		proxy:         p.proxy,
	}
}

// checkInUse returns an error unless the unit runs or starts at boot. The files of any other unit break nothing.
func (h Host) checkInUse(ctx context.Context, unit string) error {
	errUnused := errors.New(unit + " is not in use")

	if h.UsesRC {
		if unit == "" {
			return errors.New("the test is for Linux")
		}

		s, err := rcd.Client{Run: h.Run}.State(ctx, unit)
		if err != nil || s.Active() {
			return err
		}

		_, err = h.Run.Run(ctx, command.Cmd{Argv: []string{"service", rcd.Name(unit), "enabled"}, Query: true})
		if err != nil {
			return errUnused
		}

		return nil
	}

	if unit == "" {
		return nil
	}

	units, err := command.Systemd(h.Run).Show(ctx, "ActiveState,UnitFileState", unit)

	isUp := systemd.State{ActiveState: units[unit]["ActiveState"]}.Active()
	if err == nil && !isUp && units[unit]["UnitFileState"] != "enabled" {
		return errUnused
	}

	return err
}

// configuration runs a script that prints the configuration of a program, and returns that without its comments.
func (h Host) configuration(ctx context.Context, script string) (string, error) {
	text, err := h.Run.Run(ctx, command.Cmd{Argv: []string{"sh", "-c", script}, Query: true, MaxOutput: maxConfig, Timeout: programTimeout})

	return comment.ReplaceAllString(string(text), ""), err
}
