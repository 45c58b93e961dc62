package driver

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/report"
)

// A Prerequisite is something that a host needs before it can run jails.
type Prerequisite struct {
	Name  string
	Check Check

	// Optional is true if only one feature needs the prerequisite. The preflight then succeeds even if the check fails.
	Optional bool
}

// A Check tests one [Prerequisite], and must not leave changes on the host. It returns what the operator must do, or ""
// if the prerequisite is met. An error means that the result is unknown.
type Check func(context.Context) (remedy string, err error)

// UnusedSubnet returns the prerequisite that the given subnet does not overlap the network of any interface on this
// host, other than Keel's bridges. If it does overlap, the agent refuses every jail in that subnet.
func UnusedSubnet(subnet netip.Prefix) Prerequisite {
	return Prerequisite{
		Name:  "subnet",
		Check: func(context.Context) (string, error) { return checkSubnet(subnet) },
	}
}

func checkSubnet(subnet netip.Prefix) (remedy string, err error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return "", err
	}

	for _, iface := range interfaces {
		addresses, err := iface.Addrs()
		if err != nil {
			return "", err
		}

		for _, address := range addresses {
			prefix, err := netip.ParsePrefix(address.String())
			if err == nil && prefix.Overlaps(subnet) && !strings.HasPrefix(iface.Name, "keel") {
				return fmt.Sprintf("%s overlaps %s of interface %s: set an unused subnet in the section jail-agent "+
					"of /etc/keel/keel.yaml, and pass the same subnet to this check with --subnet",
					subnet, prefix, iface.Name), nil
			}
		}
	}

	return "", nil
}

// Results of a Check.
const (
	CheckOK      = "ok"
	CheckMissing = "missing"
	CheckUnknown = "unknown"
	CheckAbsent  = "absent" // an optional prerequisite is not met, or could not be checked
)

// A CheckResult is one line of a preflight report.
type CheckResult struct {
	Name   string `json:"name"`
	Result string `json:"result"`
	Do     string `json:"do"` // the remedy, or empty
}

var denied = regexp.MustCompile(`(?i)operation not permitted|permission denied`)

// Preflight runs all checks and prints their results. It returns a [report.ExitError] with code 14 if a required
// prerequisite is missing. If none is missing but one could not be checked, the code is 13.
func Preflight(ctx context.Context, out io.Writer, asJSON bool, all []Prerequisite) error {
	var results []CheckResult
	code := 0
	for _, p := range all {
		r := CheckResult{Name: p.Name, Result: CheckOK}
		remedy, err := p.Check(ctx)
		switch {
		case p.Optional && (err != nil || remedy != ""):
			r.Result = CheckAbsent
			r.Do = remedy + report.OneLine(err)
		case err != nil:
			r.Result = CheckUnknown
			r.Do = report.OneLine(err)
			code = max(code, report.ExitIncomplete)

			if denied.MatchString(r.Do) {
				r.Do = "run keel as root: " + r.Do
			}
		case remedy != "":
			r.Result = CheckMissing
			r.Do = remedy
			code = report.ExitDrift
		}

		results = append(results, r)

		if !asJSON {
			line := fmt.Sprintf("%-7s %s: %s", r.Result, r.Name, r.Do)
			_, _ = fmt.Fprintln(out, strings.TrimSuffix(line, ": ")) // Env.Out records the error
		}
	}

	if asJSON {
		if err := report.WriteJSON(out, map[string]any{"prerequisites": results}); err != nil {
			return err
		}
	}

	if code != 0 {
		return &report.ExitError{Code: code}
	}

	return nil
}
