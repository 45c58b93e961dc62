package netpaths

import (
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

// OneHost has applications, internal networks and published ports.
func OneHost() Scenario {
	back := []string{"back"}

	jails := []Jail{
		{Name: "proxy", Jail: isolation.Jail{Access: app("shop", "front")}, Ports: map[int]string{8000: ""}},
		{
			Name:  "web",
			Jail:  isolation.Jail{Access: app("shop", "front", "back")},
			Ports: map[int]string{8001: "10.78.1.1", 8002: "198.51.100.1"},
		},
		jail("db", apijail.Access{Application: "shop", Networks: back, InternalNetworks: back}),
		jail("joiner", app("reports", "back")),
		jail("blog", app("blog")),
		jail("mail", apijail.Access{Application: "mail", AllowFrom: []string{"blog"}}),
		jail("plain", app("")),
		{Name: "trusted", Jail: isolation.Jail{Metadata: true}},
		jail("nginx", apijail.Access{Ingress: true}),
		jail("stray", app("")),
	}

	return Scenario{Nodes: [][]Jail{jails}, Paths: pathsOfOneHost()}
}

func pathsOfOneHost() []Path {
	const published = "192.0.2.1:8000"

	host := Node(0)

	return []Path{
		open("proxy", "web"), open("web", "db"), open("db", "web"), closed("proxy", "db"), closed("db", "proxy"),
		closed("blog", "db"), closed("blog", "web"), closed("blog", "proxy"), closed("web", "blog"),
		open("blog", "mail"), closed("mail", "blog"), closed("web", "mail"),
		open("plain", "trusted"), closed("plain", "web"), closed("web", "plain"),
		closed("plain", "stray"), closed("stray", "plain"),
		open("nginx", "proxy"), open("nginx", "plain"), closed("nginx", "web"), closed("proxy", "nginx"),
		open(host, "db"), open("web", host), open("web", LAN), open("web", Private),
		open("web", "db").at("10.78.1.4:53"), open("web", LAN).at("192.0.2.254:53"),

		// Internal networks.
		closed("db", LAN), closed("db", host), closed("db", host).at("10.78.1.1:80"), closed("db", "proxy").at(published),
		open("joiner", "db"), closed("joiner", LAN), closed("db", LAN).at("169.254.169.254:53"),

		// Published ports.
		open(LAN, "proxy").at(published), open("blog", "proxy").at(published),
		open("proxy", "proxy").at(published), open(host, "proxy").at(published),
		open("mail", "web").at("10.78.1.1:8001"), closed(LAN, "web").at("10.78.1.1:8001"),
		open(Private, "web").at("198.51.100.1:8002"), closed(LAN, "web").at("192.0.2.1:8002"),

		// Neighbours with a route.
		closed(LAN, "proxy"), closed(LAN, "plain"), closed(LAN, "stray"), closed(Private, "web"),

		// Metadata.
		closed("web", LAN).at("169.254.169.254:80"), open(host, LAN).at("169.254.169.254:80"),
		closed("web", LAN).at("100.100.100.200:80"), open("web", LAN).at("100.100.100.200:53"),
		open("trusted", LAN).at("100.100.100.200:80"), closed("db", LAN).at("100.100.100.200:53"),

		// Forged sources.
		closed("blog", LAN).as("203.0.113.9"), open(LAN, "proxy").at(published).as("203.0.113.9"),
		closed(LAN, "proxy").at(published).as("10.78.1.3"), closed(LAN, host).as("10.78.1.99"),
	}
}

// TwoNodes is a cluster with virtual IPs.
func TwoNodes() Scenario {
	a := Node(0)
	mail := jail("mail", apijail.Access{Application: "mail", AllowFrom: []string{"blog"}})
	nginx := jail("nginx", apijail.Access{Ingress: true})

	return Scenario{
		Nodes: [][]Jail{
			{jail("web", app("shop")), jail("blog", app("blog")), jail("plain", app("")), nginx},
			{jail("db", app("shop")), jail("worker", app("shop")), mail, jail("remote", app(""))},
		},
		Paths: []Path{
			open("web", "db"), closed("blog", "db"), closed("plain", "db"), closed("nginx", "db"), closed("db", "blog"),
			open("blog", "mail"), closed("mail", "blog"), open("plain", "remote"), closed("web", "remote"),
			open("web", "db").at(direct), open("worker", "db").at(direct), open("nginx", "db").at(direct),
			closed("blog", "db").at(direct), closed("mail", "db").at(direct), closed("remote", "db").at(direct),
			closed("blog", a).at(relayed), closed("nginx", a).at(relayed), closed("web", a).at(unknown),
			open("blog", a).at(resolver), open(a, "db"), open("web", Node(1)).at("10.78.2.1:80"),
			closed(LAN, "db"), closed(LAN, "db").as("10.78.2.3"), closed(LAN, "db").as("10.78.9.1"),
		},
	}
}

func jail(name string, access apijail.Access) Jail {
	return Jail{Name: name, Jail: isolation.Jail{Access: access}}
}

func app(name string, networks ...string) apijail.Access {
	return (&apijail.Jail{Spec: apijail.Spec{Network: apijail.Network{Domain: name, Networks: networks}}}).Access()
}

func open(from, to string) Path { return Path{From: from, To: to, Open: true} }

func closed(from, to string) Path { return Path{From: from, To: to} }

func (p Path) at(address string) Path {
	p.Via = address
	return p
}

func (p Path) as(source string) Path {
	p.Source = source
	return p
}
