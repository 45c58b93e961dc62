package regression

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// ErrForbidden marks a document root that its web server cannot read.
var ErrForbidden = errors.New("a site would be forbidden to all visitors")

// maxRoots bounds the document roots that are tested for one web server.
const maxRoots = 1000

// A webServer describes where the configuration of a program names its document roots, and the account that reads them.
type webServer struct {
	unit string
	// config is a script that prints the whole configuration.
	config string
	// root has a path as its group. account has a user, and optionally a group.
	root    *regexp.Regexp
	account *regexp.Regexp
}

var (
	nginxRoot     = regexp.MustCompile(`\broot\s+["']?(/[^\s;"'$]*)["']?\s*;`)
	nginxAccount  = regexp.MustCompile(`(?m)^\s*user\s+(\w[\w.-]*)(?:\s+(\w[\w.-]*))?\s*;`)
	apacheRoot    = regexp.MustCompile(`(?mi)^\s*DocumentRoot\s+"?(/[^\s"$]*)"?\s*$`)
	apacheAccount = regexp.MustCompile(`(?s)APACHE_RUN_USER=(\w[\w.-]*).*?APACHE_RUN_GROUP=(\w[\w.-]*)`)
)

// readRoots takes a user, a group and directories. It ignores a missing directory, whose site may come later, and all
// files but the start page, which are often private on purpose.
const readRoots = `user=$1 group=${2:-$1}; shift 2
as="setpriv --reuid $user --regid $group --init-groups"
$as true || exit 127
for root; do
	test ! -d "$root" || $as sh -c 'test -x "$0" && { test ! -e "$0/index.html" || test -r "$0/index.html"; }' "$root" ||
		{ echo "$user cannot read $root" >&2; exit 1; }
done`

// testDocumentRoots returns an error if the account of a web server cannot read one of its sites.
func (h Host) testDocumentRoots(ctx context.Context) error {
	servers := []webServer{
		{unit: "nginx.service", config: printNginx, root: nginxRoot, account: nginxAccount},
		{unit: "apache2.service", config: "cat /etc/apache2/envvars; " + printApache, root: apacheRoot, account: apacheAccount},
	}

	result := NoVerdict(errors.New("no web server has a document root"))

	for _, s := range servers {
		switch err := h.testRootsOf(ctx, s); {
		case err == nil:
			result = nil
		case !errors.Is(err, ErrNoVerdict):
			return err
		}
	}

	return result
}

func (h Host) testRootsOf(ctx context.Context, s webServer) error {
	if err := h.checkInUse(ctx, s.unit); err != nil {
		return NoVerdict(err)
	}

	config, err := h.configuration(ctx, s.config)
	if err != nil {
		return NoVerdict(err)
	}

	var roots []string
	for _, match := range s.root.FindAllStringSubmatch(config, maxRoots) {
		roots = append(roots, match[1])
	}

	account := s.account.FindStringSubmatch(config)
	if account == nil || roots == nil {
		return NoVerdict(errors.New("the configuration names no user, or no document root"))
	}

	slices.Sort(roots)

	argv := slices.Concat([]string{"sh", "-c", readRoots, "sh"}, account[1:], slices.Compact(roots))
	_, err = h.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: programTimeout})

	return Verdict(err, ErrForbidden, s.unit)
}

// welcomePage matches the start page that the package of a web server installs.
var welcomePage = regexp.MustCompile(`<title>(Welcome to nginx!|Apache2 \w+ Default Page)`)

// inspectRoot returns accepts for a document root with a site, and refuses for a missing one. A welcome page is no site,
// so the first site of a server may be configured before it is uploaded.
func (h Host) inspectRoot(dir string) answer {
	names, err := h.Files.Inspecting().List(dir)
	if host.IsMissing(err) {
		return refuses
	}

	isContent := func(name string) bool {
		if !strings.HasPrefix(name, "index.") {
			return name != "50x.html"
		}

		page, _ := h.Files.Inspecting().Read(path.Join(dir, name), 1<<20) // what is unreadable is no welcome page

		return !welcomePage.Match(page)
	}

	if slices.ContainsFunc(names, isContent) {
		return accepts
	}

	return unknown
}
