package hosts

import (
	"fmt"
	"testing"
)

// TestReplace deletes one NodeConfig and adds another in the same apply, with and without health checks.
func TestReplace(t *testing.T) {
	t.Parallel()

	h := bootServer(t, servers()["nginx"])

	for _, rollout := range []string{"", "rollout: {minReadySeconds: 1, unhealthySeconds: 10}, "} {
		// replace applies a folder whose only NodeConfig has the given name and spec.
		replace := func(name, spec string, code int, want ...string) {
			t.Helper()

			h.must("rm -f " + documents + "/*.yaml")
			h.declare(name, "{prune: true, "+rollout+spec+"}")
			h.expect("apply --stability-window 1s -f "+documents, code, want...)
		}

		// nginx refuses two default servers for one port.
		site := func(name string) string {
			text := fmt.Sprintf(`server { listen 8080 default_server; return 200 %s; }`, name)

			return "services: [nginx], " + file("/etc/nginx/conf.d/"+name+".conf", text)
		}

		replace("news", site("news"), 0)
		replace("typo", "type: file, params: {path: /etc/nginx/conf.d/typo.conf, content: '', owner: wwww}", 16, "keel node prune news")
		h.must(`[ "$(curl -s 127.0.0.1:8080)" = news ]`)

		replace("press", site("press"), 0)
		h.must(`[ "$(curl -s 127.0.0.1:8080)" = press ]`)

		// The new unit needs the port of the old one.
		for _, name := range []string{"first", "second"} {
			const unit = "[Socket]\nListenStream=127.0.0.1:9000\nAccept=yes\n"

			h.write("/etc/systemd/system/"+name+"@.service", "[Service]\nExecStart=true\n")
			h.write("/etc/systemd/system/"+name+".socket", unit)
			h.must("systemctl daemon-reload")

			replace(name, "type: service, params: {unit: "+name+".socket, active: 'true'}", 0)
			h.must("systemctl is-active " + name + ".socket")
		}

		// A unit that cannot start keeps Keel from writing the job after it.
		job := "{type: file, params: {path: /etc/cron.d/%s, content: \"# job\\n\"}}"

		h.write("/etc/systemd/system/broken.service", "[Service]\nType=oneshot\nExecStart=false\n")
		replace("backup", "resources: ["+fmt.Sprintf(job, "backup")+"]", 0)
		replace("all", "resources: [{type: service, params: {unit: broken, active: 'true'}}, "+fmt.Sprintf(job, "all")+"]", 16)
		h.must("test -e /etc/cron.d/backup")

		// A rename changes nothing that a service reads.
		const setting = "services: [nginx], type: sysctl, params: {key: net.ipv4.tcp_keepalive_time, value: '601'}"
		const invocation = "systemctl show --value -p InvocationID nginx"

		replace("tuning", setting, 0)
		before := h.must(invocation)

		if replace("renamed", setting, 0); h.must(invocation) != before {
			t.Error("the rename has restarted nginx")
		}
	}
}
