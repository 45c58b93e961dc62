package system

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// Configuration files of inithooks and cron-apt.
const (
	inithooksConf = "/etc/inithooks.conf"
	cronAptConfig = "/etc/cron-apt/config"
)

// ReadAlerts reads who gets the mail for root. "skip" means that it stays on the host.
func ReadAlerts(_ context.Context, h observe.Host) []observe.Reading {
	at := []string{"security", "alerts"}
	file := h.ReadFile("/etc/aliases")
	if !file.OK() {
		if !file.Absent() {
			return []observe.Reading{observe.Unreadable(file.Problem, at...)}
		}
		return []observe.Reading{alertsAtFirstBoot(h, file.Problem, at)}
	}
	addresses, local := recipients(conf.ParseAliases(file.Text), "root")
	if len(addresses) > 0 {
		r := observe.Found(addresses[0], file.Source+", root alias", at...)
		if len(addresses) > 1 {
			r.Note = fmt.Sprintf("root's mail also goes to %s", strings.Join(addresses[1:], ", "))
		}
		return []observe.Reading{r}
	}
	if problem := checkForwardFiles(h, local); problem != nil {
		return []observe.Reading{observe.Unreadable(problem, at...)}
	}
	for _, to := range local {
		if strings.HasPrefix(to, "|") || strings.HasPrefix(to, ":include:") {
			return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: file.Source + " sends root's mail to a program or a list, which keel does not follow"}, at...)}
		}
	}
	r := observe.Found("skip", file.Source, at...)
	r.Remark = "root's mail is delivered locally"
	return []observe.Reading{r}
}

// checkForwardFiles returns a problem if a user who gets mail may forward it with a .forward file.
func checkForwardFiles(h observe.Host, names []string) *drift.Unknown {
	users, err := accounts.Users().Load(h.Files)
	if host.IsMissing(err) {
		return nil
	}
	if err != nil {
		return observe.ReadError(h.DisplayPath("/etc/passwd"), err)
	}
	for entry := range users.Entries() {
		if len(entry) < 7 || !slices.Contains(names, entry[0]) {
			continue
		}
		file := path.Join("/", entry[5], ".forward")
		exists, problem := h.Exists(file)
		if exists {
			problem = &drift.Unknown{Kind: drift.Unsupported, Reason: h.DisplayPath(file) + " forwards root's mail, which keel does not follow"}
		}
		if problem != nil {
			return problem
		}
	}
	return nil
}

// alertsAtFirstBoot falls back to the inithooks and cron-apt settings if /etc/aliases is
// missing.
func alertsAtFirstBoot(h observe.Host, missing *drift.Unknown, at []string) observe.Reading {
	first := h.ReadFile(inithooksConf)
	if !first.OK() && !first.Absent() {
		return observe.Unreadable(first.Problem, at...)
	}
	if alerts := conf.Assignments(first.Text, "SEC_ALERTS")["SEC_ALERTS"]; alerts != "" {
		if strings.EqualFold(alerts, "skip") {
			alerts = "skip"
		}
		r := observe.Found(alerts, first.Source, at...)
		r.Remark = "first-boot setting; " + missing.Reason
		return r
	}
	if config := h.ReadFile(cronAptConfig); conf.Assignments(config.Text, "MAILON")["MAILON"] == "never" {
		r := observe.Found("skip", config.Source, at...)
		r.Remark = "cron-apt sends no mail; " + missing.Reason
		return r
	}
	reason := first.Source + " does not set SEC_ALERTS"
	if !first.OK() {
		reason = first.Problem.Reason
	}
	return observe.Unreadable(&drift.Unknown{Kind: missing.Kind, Reason: missing.Reason + "; " + reason}, at...)
}

// recipients expands an alias recursively into remote addresses and local recipients.
func recipients(aliases map[string][]string, name string) (addresses, local []string) {
	seen, todo := map[string]bool{}, []string{name}
	for len(todo) > 0 {
		to := strings.TrimSuffix(todo[0], "@localhost")
		todo = todo[1:]
		next, alias := aliases[strings.ToLower(to)]
		switch {
		case seen[strings.ToLower(to)]:
		case alias:
			todo = append(slices.Clone(next), todo...)
		case strings.Contains(to, "@") && !strings.HasPrefix(to, "|") && !strings.HasPrefix(to, "/"):
			addresses = append(addresses, to)
		default:
			local = append(local, to)
		}
		seen[strings.ToLower(to)] = true
	}
	return addresses, local
}

// ReadFirstBootUpdates reads whether the first boot installed security updates, using the
// update schedule as a proxy if there is no record.
func ReadFirstBootUpdates(_ context.Context, h observe.Host) []observe.Reading {
	at := []string{"security", "updates_at_first_boot"}
	setting := func(text string) string { return conf.Assignments(text, "SEC_UPDATES")["SEC_UPDATES"] }
	forceIf := func(words string) func(string) string {
		return func(text string) string {
			if slices.ContainsFunc(conf.Lines(text), func(line string) bool { return strings.Contains(line, words) }) {
				return "force"
			}
			return ""
		}
	}
	const proxy = "the update schedule, used as a proxy"
	for _, trace := range []struct {
		file, remark string
		value        func(text string) string
	}{
		{inithooksConf, "", setting},
		{"/var/lib/inithooks/sec-updates", "", conf.FirstWord},
		{"/etc/cron-apt/action.d/5-install", proxy, forceIf("upgrade")},
		{"/etc/apt/apt.conf.d/20auto-upgrades", proxy, forceIf(`Unattended-Upgrade "1"`)},
	} {
		file := h.ReadFile(trace.file)
		if !file.OK() && !file.Absent() {
			return []observe.Reading{observe.Unreadable(file.Problem, at...)}
		}
		if value := strings.ToLower(trace.value(file.Text)); value == "skip" || value == "force" {
			r := observe.Found(value, file.Source, at...)
			r.Remark = trace.remark
			return []observe.Reading{r}
		}
	}
	r := observe.Found("skip", h.DisplayPath("/etc/cron-apt"), at...)
	r.Remark = "no update schedule, used as a proxy"
	return []observe.Reading{r}
}

// ReadHub reads whether the host is registered with the hub. The key is never read.
func ReadHub(_ context.Context, h observe.Host) []observe.Reading {
	at := []string{"hub", "api_key"}
	key, problem := h.Exists("/etc/keel/secrets/cloud_api_key")
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, at...)}
	}
	if key {
		r := observe.Found(nil, h.DisplayPath("/etc/keel/secrets/cloud_api_key"), at...)
		r.Secret = "cloud_api_key"
		return []observe.Reading{r}
	}
	const registration = "/var/lib/tklbam/sub_apikey"
	registered, problem := h.Exists(registration)
	switch {
	case problem != nil:
		return []observe.Reading{observe.Unreadable(problem, at...)}
	case registered:
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: h.DisplayPath(registration) + " shows that the machine is registered; its key is never read"}, at...)}
	}
	r := observe.Found("skip", h.DisplayPath(registration), at...)
	r.Remark = "the machine is not registered"
	return []observe.Reading{r}
}
