package dpkg

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/host"
)

// StillPending returns those of the updates whose packages are still at their From version, and are not held. It runs no
// program of the host.
func StillPending(files *host.View, updates host.Transaction) (pending host.Transaction, _ error) {
	if len(updates) == 0 {
		return nil, nil
	}

	status, err := files.Read("/var/lib/dpkg/status", 4*maxOutput)
	isAt := map[string]bool{}

	for stanza := range strings.SplitSeq(string(status), "\n\n") {
		field := func(name string) string {
			_, rest, _ := strings.Cut("\n"+stanza, "\n"+name+": ")
			value, _, _ := strings.Cut(rest, "\n")

			return value
		}

		if strings.HasPrefix(field("Status"), "install ") && !strings.HasSuffix(field("Status"), "config-files") {
			isAt[field("Package")+"="+field("Version")] = true
		}
	}

	for _, c := range updates {
		if isAt[bare(c.Name)+"="+c.From] {
			pending = append(pending, c)
		}
	}

	return pending, err
}

// KeptConffiles returns the configuration files of upgraded packages for which dpkg has kept the administrator's version,
// and has put the package's beside it.
func (r Reader) KeptConffiles(ctx context.Context, t host.Transaction) (files []string) {
	var names []string
	for _, c := range t {
		names = append(names, c.Name)
	}

	if names == nil {
		return nil
	}

	out, _ := r.query(ctx, append([]string{"dpkg-query", "-W", "-f", `${Conffiles}\n`, "--"}, names...)...) // it is only for a note

	for line := range strings.Lines(out) {
		if file, _, _ := strings.Cut(strings.TrimSpace(line), " "); file != "" && r.exists(file+".dpkg-dist") {
			files = append(files, file)
		}
	}

	return files
}
