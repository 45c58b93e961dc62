package system

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// ReadSecrets returns a reading for each secret that the host needs, so that inspect can write references to secret
// files. The readings contain only the names of the secrets, never the values.
func ReadSecrets(_ context.Context, insp observe.Inspector) []observe.Reading {
	variables := conf.Assignments(insp.ReadFile(inithooksConf).Text, "DB_PASS", "APP_PASS")
	database, _ := insp.Exists("/etc/mysql", "/etc/postgresql")
	var all []observe.Reading

	secrets := []struct {
		name   string
		needed bool
	}{
		{"root_password", true},
		{"db_password", database || variables["DB_PASS"] != ""},
		{"app_password", variables["APP_PASS"] != ""},
	}
	for _, s := range secrets {
		if s.needed {
			r := observe.Found(nil, "", "secrets", s.name)
			r.Secret = s.name
			all = append(all, r)
		}
	}

	return all
}

// ReadApp reads the app section from the APP_ variables in /etc/inithooks.conf, which configure the application at the
// first boot. Variables that may be secrets are omitted.
// If APP_DOMAIN is not set, app.domain is the host's fully qualified name.
func ReadApp(ctx context.Context, insp observe.Inspector) []observe.Reading {
	all := readAppVariables(insp)

	domain := drift.Path{"app", "domain"}
	if slices.ContainsFunc(all, func(r observe.Reading) bool { return r.Path.Covers(domain) }) {
		return all
	}

	fqdn := ReadFQDN(ctx, insp)[0]
	if _, isKnown := fqdn.Value.(string); !isKnown {
		return all
	}

	return append(all, observe.Found(fqdn.Value, "instance.fqdn", domain...))
}

func readAppVariables(insp observe.Inspector) []observe.Reading {
	file := insp.ReadFile(inithooksConf)
	switch {
	case file.Absent(): // the file may have been deleted after the first boot
		return nil
	case !file.OK():
		return []observe.Reading{observe.Unreadable(file.Problem, "app")}
	}

	var all []observe.Reading
	seen := map[string]bool{}
	for _, line := range conf.Lines(file.Text) {
		variable, _, _ := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		name, ok := strings.CutPrefix(variable, "APP_")

		value := conf.Assignments(file.Text, variable)[variable]
		if !ok || seen[name] || value == "" || MayBeSecret(name, value) {
			continue
		}

		seen[name] = true
		path := []string{"app", strings.ToLower(name)}
		if name != "EMAIL" && name != "DOMAIN" {
			path = []string{"app", "options", strings.ToLower(name)}
		}

		all = append(all, observe.Found(value, file.Source, path...))
	}

	return all
}

var (
	secretName    = regexp.MustCompile(`(?i)PASS|SECRET|TOKEN|KEY|PWD|PSK|CRED|SALT|PW(?:_|\b)`)
	credentialURL = regexp.MustCompile(`://\S*@`)
)

// MayBeSecret reports whether a variable may hold a secret. That is the case if the name contains a word such as PASS
// or TOKEN, or if the value contains a URL with credentials.
func MayBeSecret(name, value string) bool {
	return secretName.MatchString(name) || credentialURL.MatchString(value)
}

// ReadChannels reads monitor.notify, the channels that receive alerts. A URL may be a credential, so the readings never
// contain a URL or a token. The generated spec refers to a secret file instead.
func ReadChannels(_ context.Context, insp observe.Inspector) []observe.Reading {
	file := insp.ReadFile("/etc/keel/monitor.json")
	if file.Absent() {
		return nil
	}

	var channels struct {
		Email    bool
		Details  bool
		Telegram map[string]any
		Ntfy     map[string]any
		Webhook  map[string]any
	}

	decoder := json.NewDecoder(strings.NewReader(file.Text))
	decoder.UseNumber() // a float64 would print a large chat_id with an exponent

	if file.OK() && decoder.Decode(&channels) != nil {
		file.Problem = &drift.Unknown{Kind: drift.Malformed, Reason: file.Source + " is not valid JSON"}
	}
	if !file.OK() {
		return []observe.Reading{observe.Unreadable(file.Problem, "monitor", "notify")}
	}

	var all []observe.Reading
	add := func(value any, path ...string) {
		all = append(all, observe.Found(value, file.Source, append([]string{"monitor", "notify"}, path...)...))
	}

	if channels.Email {
		add(true, "email")
	}
	if channels.Details {
		add(true, "details")
	}

	services := []struct {
		name string
		has  map[string]any
	}{
		{"telegram", channels.Telegram},
		{"ntfy", channels.Ntfy},
		{"webhook", channels.Webhook},
	}
	for _, c := range services {
		if id := c.has["chat_id"]; id != nil {
			add(fmt.Sprint(id), c.name, "chat_id")
		}

		for _, secret := range []string{"url", "token"} {
			name, ok := c.has[secret+"_file"].(string)
			if ok {
				add(name, c.name, secret, "file")
			} else if c.has[secret] != nil {
				add(nil, c.name, secret)
				all[len(all)-1].Secret = c.name + "_" + secret
			}
		}
	}

	return all
}

// ReadIdentity reads the name, version, release and architecture of the appliance's image from /etc/turnkey_version. It
// returns one reading with a description, which inspect puts in the header of the generated spec.
func ReadIdentity(_ context.Context, insp observe.Inspector) []observe.Reading {
	identity := "unknown appliance"
	name := conf.FirstWord(insp.ReadFile("/etc/turnkey_version").Text)
	for _, prefix := range []string{"turnkey-", "keel-"} {
		parts := strings.Split(strings.TrimPrefix(name, prefix), "-")
		n := len(parts)
		if strings.HasPrefix(name, prefix) && n > 3 && !strings.ContainsFunc(name, unprintable) {
			identity = fmt.Sprintf("%s %s (%s, %s)", strings.Join(parts[:n-3], "-"), parts[n-3], parts[n-2], parts[n-1])
		}
	}

	return []observe.Reading{observe.Found(identity, "", "identity")}
}
