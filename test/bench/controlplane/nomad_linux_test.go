package controlplane

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
)

// BenchmarkApply reports the median time from a request until 100 replicas are durably placed on
// ten simulated nodes.
func BenchmarkApply(b *testing.B) {
	const rounds = 9
	median := func(label string, server process, apply func(name string)) float64 {
		cpu := server.cpu()
		var samples []float64
		for i := range rounds {
			<-time.After(200 * time.Millisecond) // each request finds an idle server
			began := time.Now()
			apply(fmt.Sprint("s", i))
			samples = append(samples, time.Since(began).Seconds()*1000)
		}
		b.ReportMetric((server.cpu()-cpu)*1000/rounds, label+"-CPU-ms")
		b.ReportMetric(quantile(samples, 0.5), label+"-ms")
		return quantile(samples, 0.5)
	}
	f := startFleet(b, 10)
	ours := median("keel", f.process, func(name string) {
		f.apply(name)
		f.awaitPlaced(name)
	})
	if installed(b, "nomad") {
		n := startNomad(b, 10)
		b.ReportMetric(median("nomad", n.process, n.apply)/ours, "x-nomad")
	}
}

// A nomad is one server with a Raft log on disk.
type nomad struct {
	process
	b   *testing.B
	url string
}

func (n nomad) call(method, path, body string, into any) bool {
	res, err := http.DefaultClient.Do(must.Get(http.NewRequestWithContext(n.b.Context(), method, n.url+path, strings.NewReader(body))))
	return err == nil && errors.Join(json.NewDecoder(res.Body).Decode(into), res.Body.Close()) == nil && res.StatusCode == http.StatusOK
}

// startNomad registers real clients and then stops them, so that they use no CPU to start tasks.
func startNomad(b *testing.B, clients int) nomad {
	agent := func(api, rpc netip.AddrPort, role string) process {
		dir := b.TempDir()
		must.Do(os.WriteFile(dir+"/agent.hcl", fmt.Appendf(nil, `data_dir = %q
			bind_addr = "127.0.0.1"
			disable_update_check = true
			advertise { http = "127.0.0.1" rpc = "127.0.0.1" serf = "127.0.0.1" }
			ports { http = %d rpc = %d serf = %d }
			consul { auto_advertise = false server_auto_join = false client_auto_join = false }
			%s`, dir+"/data", api.Port(), rpc.Port(), freeAddress().Port(), role), 0o600))
		// As root, a client would change the machine's cgroups.
		argv := []string{"nomad", "agent", "-config", dir + "/agent.hcl"}
		if os.Geteuid() == 0 {
			must.Do(errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chown(dir, 65534, 65534), os.Chown(dir+"/agent.hcl", 65534, 65534)))
			argv = append([]string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--pdeathsig=KILL"}, argv...)
		}
		return start(b, argv...)
	}
	api, rpc := freeAddress(), freeAddress()
	n := nomad{b: b, url: "http://" + api.String()}
	n.process = agent(api, rpc, `server { enabled = true bootstrap_expect = 1 heartbeat_grace = "1h" }`)
	await(b, "Nomad", 100*time.Millisecond, func() bool { return n.call(http.MethodGet, "/v1/nodes", "", new(any)) })
	var agents []process
	for range clients {
		agents = append(agents, agent(freeAddress(), freeAddress(), fmt.Sprintf(`plugin "raw_exec" { config { enabled = true } }
			client { enabled = true servers = [%q] cpu_total_compute = 128000 memory_total_mb = 1000000 network_interface = "lo"
				options { "driver.allowlist" = "raw_exec" "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault" } }`, rpc)))
	}
	await(b, "Nomad's clients", 100*time.Millisecond, func() bool {
		var nodes []struct{ Status string }
		return n.call(http.MethodGet, `/v1/nodes?filter=Status==ready`, "", &nodes) && len(nodes) == clients
	})
	for _, p := range agents {
		must.Do(syscall.Kill(int(p), syscall.SIGKILL))
	}
	return n
}

func (n nomad) apply(name string) {
	if !n.call(http.MethodPost, "/v1/jobs", fmt.Sprintf(`{"Job": {"ID": %q, "Datacenters": ["dc1"], "TaskGroups": [{"Name": "app", "Count": 100, "EphemeralDisk": {"SizeMB": 10},
		"Tasks": [{"Name": "app", "Driver": "raw_exec", "Config": {"command": "/app"}, "Resources": {"CPU": 500, "MemoryMB": 64},
		"LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1}}]}]}}`, name), new(any)) {
		n.b.Fatal("Nomad rejected the job")
	}
	var job struct {
		ModifyIndex int // for a blocking query, so that polling does not slow the server down
		Summary     map[string]struct{ Starting int }
	}
	await(n.b, name, 0, func() bool {
		return n.call(http.MethodGet, fmt.Sprintf("/v1/job/%s/summary?index=%d&wait=10s", name, job.ModifyIndex), "", &job) && job.Summary["app"].Starting == 100
	})
}
