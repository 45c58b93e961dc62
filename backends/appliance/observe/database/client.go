package database

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// A client holds an application's connection settings, without the password.
type client struct {
	engine string
	host   string
	port   string
	name   string
	user   string
}

// A clientParser extracts the database settings from an application's configuration file. If the settings cannot be
// parsed or cannot be expressed in a spec, the second result says why.
type clientParser func(text string) (c client, invalid string)

// ReadClient reads database.client from the configuration file of the first supported application that it finds.
// WordPress and NodeBB are supported.
func ReadClient(_ context.Context, insp observe.Inspector) []observe.Reading {
	apps := []struct {
		files string
		parse clientParser
	}{
		{"/var/www/*/wp-config.php", wordPress},
		{"/var/www/wp-config.php", wordPress},
		{"/var/www/nodebb/config.json", nodeBB},
		{"/opt/nodebb/config.json", nodeBB},
	}
	for _, app := range apps {
		names, problem := insp.Glob(app.files)
		if problem != nil {
			return unreadableClient(problem)
		}

		for _, name := range names {
			if file := insp.ReadFile(name); !file.Absent() {
				return readClientFile(insp, file, app.parse)
			}
		}
	}

	// Without an application, report the replicas only if the spec declares any.
	replicas := noReplicas()
	replicas.Unlisted = true

	return []observe.Reading{replicas}
}

func readClientFile(insp observe.Inspector, file observe.Content, parse clientParser) []observe.Reading {
	if !file.OK() {
		return unreadableClient(file.Problem)
	}

	c, invalid := parse(file.Text)
	// The spec requires an address. localhost can mean either loopback address, so use the one that the spec declares.
	if c.host == "localhost" {
		c.host = "127.0.0.1"
		if insp.Spec.Text("database", "client", "primary", "host") == "::1" {
			c.host = "::1"
		}
	}

	if _, err := netip.ParseAddr(c.host); invalid == "" && err != nil {
		invalid = fmt.Sprintf("names the database host %q, but the spec requires an address", c.host)
	}
	if invalid != "" {
		return unreadableClient(observe.Unknownf(drift.Unsupported, "%s %s", file.Source, invalid))
	}

	return c.readings(file.Source)
}

func unreadableClient(problem *drift.Unknown) []observe.Reading {
	return []observe.Reading{observe.Unreadable(problem, "database", "client")}
}

func (c client) readings(source string) []observe.Reading {
	at := func(names ...string) []string { return append([]string{"database", "client"}, names...) }
	all := []observe.Reading{
		observe.Found(c.engine, source, at("engine")...),
		observe.Found(c.host, source, at("primary", "host")...),
		portReading(c.port, c.engine, source, at("primary", "port")...),
	}

	if c.name != "" {
		all = append(all, observe.Found(c.name, source, at("primary", "name")...))
	}
	if c.user != "" {
		all = append(all, observe.Found(c.user, source, at("primary", "user")...))
	}

	return append(all, noReplicas())
}

// noReplicas returns a reading that marks database.client.replicas as unknown, because no supported application
// configures read replicas.
func noReplicas() observe.Reading {
	problem := observe.Unknownf(drift.Unsupported, "no supported application configures read replicas")
	return observe.Unreadable(problem, "database", "client", "replicas")
}

// wordPressDefine matches a line of wp-config.php such as define( 'DB_NAME', 'blog' );.
var wordPressDefine = regexp.MustCompile(`(?m)^[ \t]*define\s*\(\s*['"](DB_NAME|DB_USER|DB_HOST)['"]\s*,\s*(?:'([^'\\]*)'|"([^"\\$]*)")\s*\)`)

// phpToken matches a PHP string literal or comment.
var phpToken = regexp.MustCompile(`(?s)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|/\*.*?(?:\*/|\z)|(?://|#)[^\n]*`)

func wordPress(text string) (c client, invalid string) {
	text = phpToken.ReplaceAllStringFunc(text, func(token string) string {
		if token[0] == '/' || token[0] == '#' {
			return ""
		}
		return token
	})

	values := map[string]string{}
	for _, match := range wordPressDefine.FindAllStringSubmatch(text, -1) {
		name := match[1]
		value := match[2] + match[3]
		// The definitions may be in different branches of an if statement, so Keel cannot tell which one applies.
		if first, again := values[name]; again && value != first {
			return c, "defines " + name + " more than once"
		}

		values[name] = value
	}

	if values["DB_HOST"] == "" {
		return c, "does not define DB_HOST as a string literal"
	}

	c = client{engine: "mariadb", name: values["DB_NAME"], user: values["DB_USER"], host: values["DB_HOST"]}
	if host, port, err := net.SplitHostPort(c.host); err == nil {
		c.host = host
		if !strings.HasPrefix(port, "/") { // WordPress also allows a socket path after the colon
			c.port = port
		}
	}

	c.host = strings.Trim(c.host, "[]")
	return c, ""
}

func nodeBB(text string) (c client, invalid string) {
	type settings struct {
		Host     string
		Username string
		Port     any
		Database any
	}

	var config struct {
		Database string
		Redis    settings
		Postgres settings
	}

	// Discard the decoder's error, because it may quote part of a password.
	if json.Unmarshal([]byte(text), &config) != nil {
		return c, "is not valid JSON"
	}

	s := config.Redis
	switch config.Database {
	case "redis":
		c.engine = "redis"
	case "postgres":
		c.engine = "postgresql"
		s = config.Postgres
	default:
		return c, "uses an unsupported database engine"
	}

	c.host = strings.Trim(s.Host, "[]")
	c.user = s.Username

	if s.Port != nil {
		c.port = fmt.Sprint(s.Port)
	}
	if s.Database != nil {
		c.name = fmt.Sprint(s.Database)
	}

	return c, ""
}
