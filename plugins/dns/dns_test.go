package dns

import (
	"bytes"
	"crypto/sha1"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/core/dns01"
	"github.com/tlspu/keel/test/support/must"
)

// The name repeats the zone, which must be cut off only once.
const name, secret, wrongSecret = "_acme-challenge.example.com.example.com.", "c2VjcmV0", "d3Jvbmch"

func record(value string) dns01.Record {
	return dns01.Record{Zone: "example.com.", Name: name, Value: value}
}

// A zone is a directory with a file for each published record.
type zone string

func (z zone) add(name, value string) { must.Do(os.WriteFile(string(z)+"/"+name+value, nil, 0o600)) }

func (z zone) remove(name, value string) { must.Do(os.RemoveAll(string(z) + "/" + name + value)) }

func (z zone) values() (values []string) {
	for _, file := range must.Get(os.ReadDir(string(z))) {
		values = append(values, strings.TrimPrefix(file.Name(), name))
	}
	return values
}

// A connector returns a new provider, as after a restart.
type connector func(secret string) (dns01.Provider, error)

func TestProviders(t *testing.T) {
	servers := map[string]func(*testing.T, zone) connector{"acme-dns": serveACMEDNS, "cloudflare": serveCloudflare, "exec": serveExec, "ovh": serveOVH, "rfc2136": serveRFC2136}
	for _, provider := range Providers().Names() {
		t.Run(provider, func(t *testing.T) {
			if _, err := must.Get(Providers().Lookup(provider))(t.Context(), nil); !strings.Contains(fmt.Sprint(err), "missing: add "+strings.ToUpper(provider[:3])) {
				t.Errorf("without settings: %v", err)
			}
			z := zone(t.TempDir())
			connect := servers[provider](t, z)
			check := func(err error, fails bool, want ...string) {
				t.Helper()
				if got := z.values(); (err != nil) != fails || !slices.Equal(got, want) || strings.Contains(fmt.Sprint(err), wrongSecret) {
					t.Fatalf("got %v and error %v, want %v", got, err, want)
				}
			}
			check(must.Get(connect(wrongSecret)).Add(t.Context(), record("a")), true)
			check(must.Get(connect(secret)).Add(t.Context(), record("a")), false, "a")
			check(must.Get(connect(secret)).Add(t.Context(), record("ab")), false, "a", "ab")
			if provider == "acme-dns" {
				check(must.Get(connect(secret)).Add(t.Context(), dns01.Record{Name: "other."}), true, "a", "ab")
				return
			}
			check(must.Get(connect(wrongSecret)).Remove(t.Context(), record("a")), true, "a", "ab")
			for range 2 {
				check(must.Get(connect(secret)).Remove(t.Context(), record("a")), false, "ab")
			}
		})
	}
}

type routes map[string]func(*http.Request) any

// serve returns the URL of a JSON API that handles one request at a time.
func serve(t *testing.T, authorized func(*http.Request) bool, routes routes) string {
	var mu sync.Mutex
	mux := http.NewServeMux()
	for pattern, handle := range routes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			if !authorized(r) {
				http.Error(w, `{"message": "forbidden `+r.Header.Get("X-Api-Key")+`"}`, http.StatusForbidden)
				return
			}
			_ = json.NewEncoder(w).Encode(handle(r))
		})
	}
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

type object = map[string]any

func body(r *http.Request) (o object) {
	must.Do(json.NewDecoder(r.Body).Decode(&o))
	return o
}

// serveOVH verifies signatures, has a clock that is an hour ahead, and publishes only on refresh.
func serveOVH(t *testing.T, z zone) connector {
	const base = " /domain/zone/example.com"
	now, records, last := time.Now().Add(time.Hour).Unix(), map[int]object{}, 0
	id := func(r *http.Request) int { return must.Get(strconv.Atoi(r.PathValue("id"))) }
	url := serve(t, func(r *http.Request) bool {
		data := must.Get(io.ReadAll(r.Body))
		r.Body = io.NopCloser(bytes.NewReader(data))
		stamp, _ := strconv.ParseInt(r.Header.Get("X-Ovh-Timestamp"), 10, 64)
		want := fmt.Sprintf("app consumer $1$%x", sha1.Sum(fmt.Appendf(nil, "%s+consumer+%s+http://%s%s+%s+%d", secret, r.Method, r.Host, r.RequestURI, data, stamp)))
		got := r.Header.Get("X-Ovh-Application") + " " + r.Header.Get("X-Ovh-Consumer") + " " + r.Header.Get("X-Ovh-Signature")
		return r.URL.Path == "/auth/time" || got == want && max(stamp-now, now-stamp) < 60
	}, routes{
		"GET /auth/time":                 func(*http.Request) any { return now },
		"POST" + base + "/record":        func(r *http.Request) any { last++; records[last] = body(r); return nil },
		"DELETE" + base + "/record/{id}": func(r *http.Request) any { delete(records, id(r)); return nil },
		"GET" + base + "/record": func(r *http.Request) any {
			return slices.DeleteFunc(slices.Collect(maps.Keys(records)), func(id int) bool {
				return records[id]["subDomain"] != r.FormValue("subDomain") || records[id]["fieldType"] != r.FormValue("fieldType")
			})
		},
		"GET" + base + "/record/{id}": func(r *http.Request) any {
			return object{"subDomain": records[id(r)]["subDomain"], "target": fmt.Sprintf("%q", records[id(r)]["target"])}
		},
		"POST" + base + "/refresh": func(*http.Request) any {
			for _, value := range z.values() {
				z.remove(name, value)
			}
			for _, r := range records {
				z.add(r["subDomain"].(string)+".example.com.", r["target"].(string))
			}
			return nil
		},
	})
	return func(secret string) (dns01.Provider, error) {
		return newOVH(t.Context(), dns01.Settings{"OVH_ENDPOINT": url, "OVH_APPLICATION_KEY": "app", "OVH_APPLICATION_SECRET": secret, "OVH_CONSUMER_KEY": "consumer"})
	}
}

// serveCloudflare lets any token list zones, so that a wrong one fails in the search for a record.
func serveCloudflare(t *testing.T, z zone) connector {
	const base = " /client/v4/zones/example.com/dns_records"
	txt := func(value string) object {
		return object{"id": value, "type": "TXT", "name": name, "content": strconv.Quote(value)}
	}
	url := serve(t, func(r *http.Request) bool {
		return strings.HasSuffix(r.URL.Path, "/zones") || r.Header.Get("Authorization") == "Bearer "+secret
	}, routes{
		"GET /client/v4/zones": func(r *http.Request) any {
			return object{"result": []object{{"id": r.FormValue("name"), "name": r.FormValue("name")}}}
		},
		"POST" + base: func(r *http.Request) any {
			o := body(r)
			z.add(o["name"].(string)+".example.com.", strings.Trim(o["content"].(string), `"`))
			return object{"result": o}
		},
		"GET" + base: func(r *http.Request) any {
			var found []object
			for _, value := range z.values() {
				if dns.Fqdn(r.FormValue("name")) == name && strings.Contains(value, r.FormValue("content.contains")) {
					found = append(found, txt(value))
				}
			}
			return object{"result": found}
		},
		"DELETE" + base + "/{id}": func(r *http.Request) any {
			z.remove(name, r.PathValue("id"))
			return object{"result": object{"id": r.PathValue("id")}}
		},
	})
	return func(secret string) (dns01.Provider, error) {
		p := must.Get(newCloudflare(t.Context(), dns01.Settings{"CLOUDFLARE_DNS_API_TOKEN": secret})).(cloudflareProvider)
		p.client = clientFunc(func(r *http.Request) (*http.Response, error) {
			r.URL.Scheme, r.URL.Host, _ = strings.Cut(url, "://")
			return http.DefaultClient.Do(r)
		})
		return p, nil
	}
}

func serveACMEDNS(t *testing.T, z zone) connector {
	url := serve(t, func(r *http.Request) bool {
		return r.Header.Get("X-Api-User") == "user" && r.Header.Get("X-Api-Key") == secret
	}, routes{"POST /update": func(r *http.Request) any {
		o := body(r)
		z.add(o["subdomain"].(string)+".example.com.example.com.", o["txt"].(string))
		return o
	}})
	return func(secret string) (dns01.Provider, error) {
		file, account := t.TempDir()+"/accounts.json", object{"fulldomain": strings.TrimSuffix(name, "."), "subdomain": "_acme-challenge", "username": "user", "password": secret}
		must.Do(os.WriteFile(file, must.Get(json.Marshal(object{"example.net": account})), 0o600))
		return newACMEDNS(t.Context(), dns01.Settings{"ACME_DNS_API_BASE": url, "ACME_DNS_STORAGE_PATH": file})
	}
}

func serveExec(t *testing.T, z zone) connector {
	script := t.TempDir() + "/hook"
	must.Do(os.WriteFile(script, []byte(`#!/bin/sh -e
test "$TOKEN $EXEC_ZONE" = "`+secret+` example.com."
case $1 in present) touch "$DIR/$2$3" ;; cleanup) rm -f "$DIR/$2$3" ;; esac`), 0o700))
	return func(secret string) (dns01.Provider, error) {
		return newExec(t.Context(), dns01.Settings{"EXEC_PATH": script, "TOKEN": secret, "DIR": string(z)})
	}
}

// serveRFC2136 is a minimal server. test/jails uses Knot.
func serveRFC2136(t *testing.T, z zone) connector {
	l := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { _ = l.Close() })
	server := dns.Server{Listener: l, TsigSecret: map[string]string{"keel.": secret}, MsgAcceptFunc: func(dns.Header) dns.MsgAcceptAction { return dns.MsgAccept }}
	server.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, m *dns.Msg) {
		res := new(dns.Msg).SetReply(m)
		switch txt := m.Ns[0].(*dns.TXT); {
		case m.IsTsig() == nil || w.TsigStatus() != nil:
			res.Rcode = dns.RcodeNotAuth
		case txt.Hdr.Class == dns.ClassINET:
			z.add(txt.Hdr.Name, txt.Txt[0])
		case txt.Hdr.Class == dns.ClassNONE:
			z.remove(txt.Hdr.Name, txt.Txt[0])
		}
		_ = w.WriteMsg(res)
	})
	go func() { _ = server.ActivateAndServe() }()
	return func(secret string) (dns01.Provider, error) {
		return newRFC2136(t.Context(), dns01.Settings{"RFC2136_NAMESERVER": l.Addr().String(), "RFC2136_TSIG_KEY": "Keel", "RFC2136_TSIG_SECRET": secret})
	}
}

func TestOVH_removesNoRecordOfAnotherName(t *testing.T) {
	const base = " /domain/zone/example.com"

	names := map[string]string{"1": "other", "2": record("a").Relative()}
	removed := zone(t.TempDir())

	url := serve(t, func(*http.Request) bool { return true }, routes{
		"GET /auth/time":           func(*http.Request) any { return 0 },
		"POST" + base + "/refresh": func(*http.Request) any { return nil },
		"GET" + base + "/record":   func(*http.Request) any { return []int{1, 2} },
		"GET" + base + "/record/{id}": func(r *http.Request) any {
			return ovhRecord{SubDomain: names[r.PathValue("id")], Target: "a"}
		},
		"DELETE" + base + "/record/{id}": func(r *http.Request) any {
			removed.add(name, r.PathValue("id"))
			return nil
		},
	})
	settings := dns01.Settings{"OVH_ENDPOINT": url, "OVH_APPLICATION_KEY": "a", "OVH_APPLICATION_SECRET": "b", "OVH_CONSUMER_KEY": "c"}

	err := must.Get(newOVH(t.Context(), settings)).Remove(t.Context(), record("a"))
	if got := removed.values(); err != nil || !slices.Equal(got, []string{"2"}) {
		t.Errorf("removed %q, %v", got, err)
	}
}

func TestRFC2136_needsASecretAndQuotesNone(t *testing.T) {
	for _, value := range []string{"", "hunter2!"} {
		_, err := newRFC2136(t.Context(), dns01.Settings{"RFC2136_NAMESERVER": "a", "RFC2136_TSIG_KEY": "b", "RFC2136_TSIG_SECRET": value})
		if got := fmt.Sprint(err); !strings.Contains(got, "RFC2136_TSIG_SECRET") || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got %s", value, got)
		}
	}
}
