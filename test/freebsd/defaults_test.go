//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"testing"
)

// The documents of these tests have no optional setting, so they show what Keel checks by itself.

// rejects applies a NodeConfig that must fail with the exit code 16, and with an output that matches want.
func (h host) rejects(spec, want string) {
	h.Helper()
	h.declare(spec)
	h.prints(apply+" 2>&1 || echo exit $?", `(?s)`+want+`.*\nexit 16\z`)
}

func TestDefaults_serviceThatGoesDown(t *testing.T) {
	h := hosts(t, 1)[0]

	const (
		config = "/usr/local/etc/greeter.conf"
		extra  = "/usr/local/etc/greeter.extra"
		get    = "./workload get http://127.0.0.1"
		state  = "stat -f '%Lp %Su' " + config + "; cat " + config
	)

	file := func(script string) string {
		return `type: file, params: {path: ` + config + `, content: "` + script + `"}`
	}

	h.write("/usr/local/etc/rc.d/greeter", []byte(greeter))
	h.afterwards("service greeter onestop || :; rm -f /usr/local/etc/rc.d/greeter /usr/local/etc/greeter.*\n" +
		"sysrc -ix greeter_restart; keel node restarts drop test || :")
	h.run("chmod +x /usr/local/etc/rc.d/greeter; echo 'exec /root/workload serve first' >" + config)
	h.run("chmod 640 " + config + "; chown www " + config + "; service greeter onestart")
	h.eventually(get)

	// With -r, daemon keeps running, and starts the program again and again.
	for _, restart := range []string{"", "-r"} {
		h.run("sysrc greeter_restart=" + restart)

		for _, script := range []string{"exit 1", "sleep 2; exit 1"} {
			h.rejects("services: [greeter], resources: [{type: file, params: {path: "+extra+", content: new}}, {"+file(script)+"}]",
				"rolled back")
			h.prints(state+"; test ! -e "+extra, `\A640 www\nexec /root/workload serve first\z`)
			h.prints("service greeter onestatus; "+get, `is running.*\nfirst `)
		}
	}

	t.Log("a correct change")
	h.converge("services: [greeter], " + file("exec /root/workload serve second"))
	h.prints(get, `\Asecond `)
	h.prints(state, `\A640 www\nexec /root/workload serve second\z`)

	t.Log("a service that is down already")
	h.run("service greeter onestop")
	h.converge("services: [greeter], " + file("exit 1"))
	h.prints(state, `\A640 www\nexit 1\z`)
	h.fails("service greeter onestatus", "not running")
}

// nginxConfig has a verb for the directives of its only location.
const nginxConfig = "events {} http { server { listen 127.0.0.1:8088; location / { %s } } }"

func TestDefaults_nginx(t *testing.T) {
	h := hosts(t, 1)[0]

	const (
		config    = "/usr/local/etc/nginx/nginx.conf"
		get       = "./workload get http://127.0.0.1:8088"
		processes = "pgrep -x nginx | sort"
		typo      = "rot /tmp/sites/first;"
		rejected  = `nginx rejects its configuration.*unknown directive "rot"`
	)

	file := func(directives string) string {
		return `type: file, params: {path: ` + config + `, content: "` + fmt.Sprintf(nginxConfig, directives) + `"}`
	}

	h.run("command -v nginx || pkg install -y nginx; cp -p " + config + " nginx.conf.saved")
	h.afterwards("service nginx onestop || :; sysrc -ix nginx_enable; mv nginx.conf.saved " + config + "\n" +
		"rm -r /tmp/sites; keel node restarts drop test || :")
	h.run("for site in first services reload; do mkdir -p /tmp/sites/$site; echo $site >/tmp/sites/$site/index.html; done")
	h.write(config, fmt.Appendf(nil, nginxConfig, "root /tmp/sites/first;"))
	h.run("chmod 640 " + config + "; service nginx enable; service nginx start >/dev/null 2>&1")
	h.eventually(get)

	state := "stat -f %Lp " + config + "; cat " + config + "; " + processes
	before := h.run(state)

	for _, units := range []string{"services: [nginx], ", "reload: [nginx], ", ""} {
		h.rejects(units+file(typo), rejected)
		h.prints(get, `\Afirst\z`)

		if after := h.run(state); after != before {
			t.Errorf("a typo with %q leaves\n%s\nwant\n%s", units, after, before)
		}
	}

	t.Log("correct changes")

	for _, key := range []string{"services", "reload"} {
		h.converge(key + ": [nginx], " + file("root /tmp/sites/"+key+";"))
		h.eventually(get + " | grep -x " + key)
		h.prints("stat -f %Lp "+config, `\A640\z`)
	}

	t.Log("a backend that accepts no connections")
	h.run("daemon -f -p backend.pid ./workload serve backend")
	h.afterwards("pkill -F backend.pid")
	h.converge("services: [nginx], " + file("proxy_pass http://127.0.0.1:80;"))
	h.rejects("services: [nginx], "+file("proxy_pass http://127.0.0.1:81;"), `rolled back.*127\.0\.0\.1:81`)
	h.prints(get, `\Abackend `)

	t.Log("an nginx that is stopped, and starts at the next boot")
	h.run("service nginx stop")
	h.rejects(file(typo), rejected)
	h.run("nginx -t")

	t.Log("an nginx that is not in use")
	h.run("service nginx disable")
	h.converge("services: [nginx], " + file(typo))
	h.fails("service nginx onestatus", "not running")
}
