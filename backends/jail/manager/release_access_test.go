package manager_test

import (
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestUnattendedRelease_gainsNoAccess(t *testing.T) {
	theirSecret := apijail.SecretKeyRef{Name: "db", Key: "password"}

	gains := map[string]func(*apijail.Spec){
		"/usr":                 func(s *apijail.Spec) { s.Volumes = []apijail.Volume{{Name: "usr", MountPath: "/a", HostPath: "/usr"}} },
		"port 22":              func(s *apijail.Spec) { s.Ports = []apijail.Port{{HostPort: 22, ContainerPort: 22}} },
		"volume old":           withVolumes("old"),
		"network bank_default": func(s *apijail.Spec) { s.Network.Networks = []string{"bank_default"} },
		"secret db": func(s *apijail.Spec) {
			s.Env = []apijail.EnvVar{{Name: "STOLEN", ValueFrom: &apijail.ValueSource{SecretKeyRef: theirSecret}}}
		},
	}

	runLive(t, func(l *live) {
		bank := service("bank", "/1")
		bank.Metadata.Labels[apijail.ApplicationLabel] = "bank"

		l.do(l.manager.RecordSecret(l.Context(), &apijail.Secret{Metadata: apijail.Metadata{Name: "db"}, StringData: map[string]string{"password": "x"}}))
		l.ship(bank, 0)
		l.deploy(31, service("web", "/1"))

		for want, edit := range gains {
			l.says(l.updateUnattended(service("web", "/2", edit)), "web would gain access to "+want)
			l.says(l.updateUnattended(service("web", "/1"), service("added", "/2", edit)), "added would gain access to "+want)
		}

		l.hasVersions("bank=/1 web=/1")

		l.deploy(31, service("web", "/2", gains["port 22"]))
		l.do(l.updateUnattended(service("web", "/3", gains["port 22"], withVolumes("new"))))
		l.hasVersions("bank=/1 web=/3")
	})
}

func TestUnattendedRelease_gainsNoAliasOnASharedNetwork(t *testing.T) {
	named := func(aliases ...string) func(*apijail.Spec) {
		return func(s *apijail.Spec) {
			s.Network.Domain = "shop"
			s.Network.Networks = []string{"proxy"}
			s.Network.Aliases = aliases
		}
	}

	runLive(t, func(l *live) {
		l.deploy(31, service("web", "/1", named("web")))
		l.do(l.updateUnattended(service("web", "/2", named("web", "www"))))

		bank := service("bank", "/1", func(s *apijail.Spec) { s.Network.Networks = []string{"proxy"} })
		bank.Metadata.Labels[apijail.ApplicationLabel] = "bank"
		l.ship(bank, 0)

		l.says(l.updateUnattended(service("web", "/3", named("web", "api.example.net"))), "to the connections to api.example.net, which")
		l.do(l.updateUnattended(service("web", "/3", named("web", "www"))))
	})
}

func TestUnattendedRelease_gainsNoHostName(t *testing.T) {
	site := func(aliases ...string) []*apijail.Ingress {
		spec := apijail.IngressSpec{Host: "shop.example.net", Aliases: aliases, Backend: apijail.Backend{Service: "web", Port: 80}}

		return []*apijail.Ingress{{Metadata: apijail.Metadata{Name: "shop"}, Spec: spec}}
	}

	ingresses := &ingressList{docs: site()}

	runLiveAfter(t, func(f *fixture) { f.ingresses = ingresses }, func(l *live) {
		update := func(docs []*apijail.Ingress) error {
			set := &jailapi.Set{Jails: []*apijail.Jail{service("web", "/2")}, Ingresses: docs}
			_, err := l.manager.Releases.BeginUnattended(l.Context(), "shop", set)

			return err
		}

		l.deploy(31, service("web", "/1"))
		l.says(update(site("bank.example.net")), "ingress shop would gain access to host name bank.example.net, which")

		l.do(ingresses.Restore(l.Context(), "shop", site("bank.example.net")))
		l.do(update(site("bank.example.net")))
	})
}

func TestRollBack_keepsTheLoginOfTheRelease(t *testing.T) {
	ingress := func(name string, rules ...apijail.AccessRule) []*apijail.Ingress {
		spec := apijail.IngressSpec{Host: name, Backend: apijail.Backend{Service: "web", Port: 80}, Access: rules}

		return []*apijail.Ingress{{Metadata: apijail.Metadata{Name: name}, Spec: spec}}
	}

	login := apijail.AccessRule{BasicAuth: &apijail.BasicAuth{Secret: "team"}}

	for _, tt := range []struct{ command, host string }{{"/exit 3 after 30s", "old"}, {"/2", "old"}, {"/2", "new"}} {
		ingresses := &ingressList{docs: ingress("old")}

		runLiveAfter(t, func(f *fixture) { f.ingresses = ingresses }, func(l *live) {
			l.do(l.manager.RecordSecret(l.Context(), &apijail.Secret{Metadata: apijail.Metadata{Name: "team"}, StringData: map[string]string{"ann": "x"}}))
			l.deploy(31, service("web", "/1"))
			l.deploy(0, service("web", tt.command))
			l.do(ingresses.Restore(l.Context(), "shop", ingress(tt.host, login)))
			l.elapse(2 * time.Minute)

			if tt.command == "/2" {
				l.rollBack(60)
			}

			docs, _ := ingresses.OfApplication("shop")
			l.hasVersions("web=/1")
			l.equal("Ingresses", docs, ingress("old", login))
			l.equal("kept", l.latestRelease().KeptAccess, []string{"old"})

			_, err := l.manager.Releases.RollBack(l.Context(), "shop", jailapi.Rollback{RestoreAccess: true})
			l.do(err)
			l.elapse(time.Minute)

			docs, _ = ingresses.OfApplication("shop")
			l.equal("Ingresses on request", docs, ingress("old"))
		})
	}
}
