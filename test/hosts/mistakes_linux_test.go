package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/test/support/hosttest"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// A change is a document without any optional setting, and what Keel must say about it.
type change struct {
	name     string
	consumer string
	spec     string
	want     string // a part of the error, or correct
}

const (
	correct    = ""
	isRejected = "rejects its configuration"
	hasCrashed = "unit failed"
	wontReload = "rejected the new configuration"
	wontBoot   = "would not boot"
	cantLogIn  = "you (admin, from 192.0.2.254) could no longer log in"
	cantSudo   = "you (admin, from 192.0.2.254) could no longer become root"
	noAnswer   = "a new connection to sshd gets no answer"
	noBackend  = "the new backend 127.0.0.1:8018 accepts no connection"

	proxySite   = "/etc/nginx/conf.d/proxy.conf"
	staticSite  = "/etc/nginx/conf.d/static.conf"
	apacheProxy = "/etc/apache2/conf-enabled/proxy.conf"
)

func script(text string) string {
	return fmt.Sprintf("type: command, params: {command: %q, creates: /run/done}", text+" && touch /run/done")
}

func serve(root string) string { return "server { listen 8085; root " + root + "; }\n" }

func proxyTo(backend string) string {
	return "server { listen 8082; location / { proxy_pass http://" + backend + "; } }\n"
}

func inputChain(rules string) string {
	return "flush ruleset\ntable inet filter {\nchain input {\ntype filter hook input priority 0; policy drop\niif lo accept\n" +
		"ct state established,related accept\n" + rules + "\n}\n}\n"
}

func mistakes(postgres string) []change {
	return []change{
		{"no semicolon", "nginx", "services: [nginx], " + file(nginxSite, badNginx), isRejected},
		{"no semicolon, reloaded", "nginx", "reload: [nginx], " + file(nginxSite, badNginx), isRejected},
		{"no semicolon, no unit", "nginx", file(nginxSite, badNginx), isRejected},
		{"a line in the wrong context", "nginx", lineIn("/etc/nginx/nginx.conf", "gzip on;"), isRejected},
		{"a missing certificate", "nginx", file(nginxSite, "server { listen 443 ssl; ssl_certificate /none; ssl_certificate_key /none; }"), "validate"},
		{"a dangling site", "nginx", "type: link, params: {path: /etc/nginx/sites-enabled/shop, target: ../sites-available/shop}", isRejected},
		{"a removed include", "nginx", absent("/etc/nginx/mime.types"), isRejected},
		{"an include elsewhere", "nginx", "services: [nginx], " + file("/etc/ssl/site.conf", badNginx), isRejected},
		{"a restart in the middle", "nginx", "services: [nginx], " + resources(file(nginxSite, badNginx), "type: restart", file("/etc/motd", "")), isRejected},
		{"a failure halfway", "nginx", resources(file(nginxSite, badNginx), failing), isRejected},
		{"a port in use", "nginx", "services: [nginx], " + file(nginxSite, "server { listen 8080; }"), hasCrashed},
		{"a port in use, reloaded", "nginx", "reload: [nginx], " + file(nginxSite, "server { listen 8080; }"), wontReload},
		{"a port in use, reloaded", "haproxy", "reload: [haproxy], " + lineIn("/etc/haproxy/haproxy.cfg", " bind :8080"), wontReload},
		{"a directive of a missing module", "apache", file("/etc/apache2/conf-enabled/a.conf", "RewriteEngine On\n"), isRejected},
		{"an unclosed section", "apache", "reload: [apache2], " + file("/etc/apache2/conf-enabled/a.conf", "<Directory /srv>\n"), isRejected},
		{"a missing backend", "haproxy", lineIn("/etc/haproxy/haproxy.cfg", " default_backend shop"), "shop"},
		{"a misspelt keyword", "haproxy", "reload: [haproxy], " + lineIn("/etc/haproxy/haproxy.cfg", " maxcon 10"), "maxcon"},
		{"a lower-case unit", "postgres", "services: [postgresql], " + file(postgres+"/conf.d/a.conf", "shared_buffers = 256mb\n"), "shared_buffers"},
		{"a misspelt setting", "postgres", lineIn(postgres+"/postgresql.conf", "max_conections = 50"), "max_conections"},
		{"a misspelt method", "postgres", "reload: [postgresql], " + lineIn(postgres+"/pg_hba.conf", "host all all 10.0.0.0/8 scram"), "pg_hba.conf, line"},
		{"a missing library", "postgres", "services: [postgresql], " + file(postgres+"/conf.d/a.conf", "shared_preload_libraries = none\n"), hasCrashed},
		{"a misspelt verdict", "nftables", lineIn("/etc/nftables.conf", "add rule inet filter input tcp dport 80 acept"), isRejected},
		{"an unclosed bracket", "apt", file("/etc/apt/sources.list.d/a.list", "deb [arch=amd64 file:/opt/debs ./\n"), isRejected},
		{"a source without a suite", "apt", file("/etc/apt/sources.list.d/a.sources", "Types: deb\nURIs: file:/opt/debs\n"), isRejected},
		{"an option without a semicolon", "apt", file("/etc/apt/apt.conf.d/50a", `APT::Install-Recommends "0"`+"\n"), isRejected},
		{"a mistyped device", "fstab", lineIn("/etc/fstab", "/dev/sdx1 /data ext4 defaults 0 2"), wontBoot},
		{"a mistyped label", "fstab", lineIn("/etc/fstab", "LABEL=sdx1 /data ext4 defaults 0 2"), wontBoot},
		{"a wrong ExecStart", "app", "services: [app], " + file(appUnit, "[Service]\nExecStart=/usr/bin/slep infinity\n"), hasCrashed},
		{"a wrong ExecStart, no unit", "app", file(appUnit, "[Service]\nExecStart=/usr/bin/slep 1d\n"), "is not executable"},
		{"a second ExecStart, no unit", "app", file(appUnit+".d/a.conf", "[Service]\nExecStart=sleep 1d\n"), isRejected},
		{"a missing dependency, no unit", "app", file(appUnit+".d/a.conf", "[Unit]\nRequires=none.service\n"), isRejected},
		{"a second ExecStart", "app", "services: [app], " + file(appUnit+".d/a.conf", "[Service]\nExecStart=sleep 1\n"), "bad setting"},
		{"a missing user", "app", "services: [app], " + file(appUnit+".d/a.conf", "[Service]\nUser=none\n"), hasCrashed},
		{"a crash loop", "app", "services: [app], " + resources(file(appUnit+".d/a.conf", "[Service]\nRestart=always\n"), file("/etc/app.conf", "exit 1")), hasCrashed},
		{"a missing dependency", "app", "services: [app], " + file(appUnit+".d/a.conf", "[Service]\nEnvironmentFile=/none\n"), "rolled back"},
		{"a service that exits", "app", "services: [app], " + file("/etc/app.conf", "exit 0"), "exited"},
		{"a mistyped type", "fstab", lineIn("/etc/fstab", "tmpfs /scratch tmpsf size=1m 0 0"), "no file system tmpsf"},
		{"a mistyped option", "fstab", lineIn("/etc/fstab", "tmpfs /scratch tmpfs noatim 0 0"), "rejects the option noatim"},
		{"the wrong type", "fstab", lineIn("/etc/fstab", "/srv/disk.img /data xfs loop 0 0"), "has ext4 and not xfs"},
		{"a disk that is not formatted", "fstab", lineIn("/etc/fstab", "/srv/blank.img /data ext4 loop 0 0"), "has no file system"},
		{"a private document root", "nginx", "type: directory, params: {path: /var/www/html, mode: '0700'}", "www-data cannot read /var/www/html"},
		{"a private start page", "apache", "type: file, params: {path: /var/www/html/index.html, mode: '0600'}", "www-data cannot read /var/www/html"},
		{"a mistyped suite", "apt", file("/etc/apt/sources.list.d/a.list", "deb http://127.0.0.1/debian stabel main\n"), "does not have a Release file"},
		{"a mistyped suite of a trusted source", "apt", file("/etc/apt/sources.list.d/a.list", "deb [trusted=yes] http://127.0.0.1/ stabel main\n"), "404"},
		{"a mistyped backend", "nginx as a proxy", "reload: [nginx], " + file(proxySite, proxyTo("127.0.0.1:8018")), noBackend},
		{"a mistyped document root", "nginx as a proxy", "reload: [nginx], " + file(staticSite, serve("/srv/shpo")), "root /srv/shpo/ does not exist"},
		{"a firewall without loopback", "nginx as a proxy",
			"reload: [nftables], " + file("/etc/nftables.conf", strings.Replace(inputChain("tcp dport 22 accept"), "iif lo accept", "", 1)),
			"nothing reaches 127.0.0.1:5432"},
		{"a mistyped backend, no unit", "apache as a proxy", file(apacheProxy, "ProxyPass /shop http://127.0.0.1:8018/\n"), noBackend},
		{"a mistyped backend", "haproxy as a proxy",
			"services: [haproxy], type: line, params: {path: /etc/haproxy/haproxy.cfg, match: server one, line: ' server one 127.0.0.1:8018'}", noBackend},
	}
}

// lockouts leave bob as an administrator, so only the test of the caller's own login can find them.
func lockouts() []change {
	return []change{
		{"a mistyped user", "ssh", "reload: [ssh], " + file(allowUsers, "AllowUsers admn bob\n"), "not listed in AllowUsers"},
		{"a wrong network", "ssh", file(allowUsers, "AllowUsers admin@10.0.0.0/8 bob\n"), cantLogIn},
		{"a wrong group", "ssh", "services: [ssh], " + file(allowUsers, "AllowGroups bob\n"), cantLogIn},
		{"a key type that is not accepted", "ssh", file(allowUsers, "Match User admin\nPubkeyAcceptedAlgorithms rsa-sha2-512\n"), cantLogIn},
		{"only SFTP", "ssh", file(allowUsers, "Match User admin\nForceCommand /bin/false\n"), "no shell"},
		{"a key for another network", "ssh", file(keysOf("admin"), `from="10.0.0.0/8" `+hosttest.Key(0)), cantLogIn},
		{"a home that others can write", "ssh", "type: directory, params: {path: /home/admin, mode: '0777'}", cantLogIn},
		{"a mistyped PAM module", "ssh", lineIn("/etc/pam.d/sshd", "account required pam_acess.so"), cantLogIn},
		{"TCP wrappers", "ssh", lineIn("/etc/hosts.deny", "ALL: ALL"), cantLogIn},
		{"no shell", "ssh", "type: user, params: {name: admin, shell: /usr/sbin/nologin}", cantLogIn},
		{"replaced groups", "ssh", "type: user, params: {name: admin, groups: adm}", cantSudo},
		{"a script that removes a group", "ssh", script("gpasswd -d admin sudo"), cantSudo},
		{"sudo with a password that nobody has", "ssh", file("/etc/sudoers.d/zz", "admin ALL=(ALL) ALL\n"), cantSudo},
		{"a mistyped PAM module of sudo", "ssh", lineIn("/etc/pam.d/sudo", "account required pam_acess.so"), cantSudo},
		{"an address that the host lacks", "ssh", file(allowUsers, "ListenAddress 192.0.2.11\n"), "would not listen"},
		{"a firewall without port 22", "ssh", "reload: [nftables], " + file("/etc/nftables.conf", inputChain("tcp dport 80 accept")), noAnswer},
		{"a firewall that is not loaded yet", "ssh", file("/etc/nftables.conf", inputChain("ip saddr 10.0.0.0/8 tcp dport 22 accept")), noAnswer},
		{"a port that the firewall closes", "ssh", "services: [ssh], " + file(allowUsers, "Port 23\n"), noAnswer},
		{"a script that loads a firewall", "ssh", resources(file("/srv/rules", inputChain("")), script("nft -f /srv/rules")), noAnswer},
		{"a program that loads a firewall", "ssh", script("sh /srv/harden"), noAnswer},
		{"a wrong route", "ssh", script("ip route add 192.0.2.254 via 192.0.2.99"), noAnswer},
		{"ufw without a rule", "ssh", script("ufw --force enable"), noAnswer},
		{"ufw before a mistyped rule", "ssh", resources(file(allowUsers, "MaxAuthTries 4\n"), script("ufw --force enable && ufw allow shh")), "shh"},
	}
}

func correctChanges(postgres string) []change {
	return []change{
		{"a limit", "nginx", "services: [nginx], " + file(nginxSite, goodNginx), correct},
		{"a limit, no unit", "nginx", file(nginxSite, goodNginx), correct},
		{"a site before its include", "nginx", "reload: [nginx], " + resources(file(nginxSite, "include /etc/nginx/b;"), file("/etc/nginx/b", goodNginx)), correct},
		{"a broken site that is not enabled", "nginx", file("/etc/nginx/sites-available/draft", badNginx), correct},
		{"a removed default site", "nginx", resources(file(nginxSite, "server { listen 80; return 200; }"), absent("/etc/nginx/sites-enabled/default")), correct},
		{"another backend", "nginx as a proxy", "reload: [nginx], " + file(proxySite, proxyTo("127.0.0.1:8080")), correct},
		{"a backend in an upstream block", "nginx as a proxy", file(proxySite, "upstream shop { server 127.0.0.1:8081; }\n"+proxyTo("shop")), correct},
		{"a site before its backend", "nginx as a proxy", "reload: [nginx], " + file(nginxSite, strings.Replace(proxyTo("127.0.0.1:8018"), "8082", "8084", 1)), correct},
		{"another document root", "nginx", "reload: [nginx], " + resources(file(staticSite, serve("/srv/new")), file("/srv/new/index.html", "a")), correct},
		{"a first site before its files", "ssh",
			"type: line, params: {path: /etc/nginx/sites-available/default, match: '^\\s+root /', line: ' root /srv/later;'}, reload: [nginx]", correct},
		{"a port that is closed to local clients", "nginx",
			"reload: [nftables], " + lineIn("/etc/nftables.conf", "add rule inet filter input tcp dport 5432 drop"), correct},
		{"a private file in a site", "nginx", "type: file, params: {path: /var/www/html/.env, content: a, mode: '0600'}", correct},
		{"a site that only its group reads", "nginx", "type: directory, params: {path: /var/www/html, group: www-data, mode: '0750'}", correct},
		{"a mirror that is down", "apt", file("/etc/apt/sources.list.d/a.sources", "Types: deb\nURIs: http://127.0.0.1:1/\nSuites: a\nComponents: b\n"), correct},
		{"a maintenance page", "nginx", "reload: [nginx], " + file(proxySite, "server { listen 8082; return 503; }"), correct},
		{"a directive before its module", "apache", "services: [apache2], " + resources(file("/etc/apache2/conf-enabled/a.conf", "RewriteEngine On\n"),
			"type: link, params: {path: /etc/apache2/mods-enabled/rewrite.load, target: ../mods-available/rewrite.load}"), correct},
		{"a backend in a second file", "haproxy", "services: [haproxy], " + resources(lineIn("/etc/haproxy/haproxy.cfg", " default_backend shop"),
			file("/etc/haproxy/shop.cfg", "backend shop\n"), lineIn("/etc/default/haproxy", `EXTRAOPTS="-f /etc/haproxy/shop.cfg"`)), correct},
		{"more buffers", "postgres", "services: [postgresql], " + file(postgres+"/conf.d/a.conf", "shared_buffers = 64MB\n"), correct},
		{"another port", "postgres", "services: [postgresql], type: line, params: {path: " + postgres + "/postgresql.conf, match: '^port', line: port = 5433}", correct},
		{"a network", "postgres", "reload: [postgresql], " + lineIn(postgres+"/pg_hba.conf", "hostssl all all 10.0.0.0/8 scram-sha-256"), correct},
		{"an open port", "nftables", "reload: [nftables], " + lineIn("/etc/nftables.conf", "add rule inet filter input tcp dport 80 accept"), correct},
		{"a source that is not fetched yet", "apt", file("/etc/apt/sources.list.d/a.list", "deb [signed-by=/etc/apt/keyrings/a.gpg] file:/srv/debs ./\n"), correct},
		{"an optional disk", "fstab", lineIn("/etc/fstab", "/dev/sdx1 /data ext4 nofail 0 2"), correct},
		{"a mount point that is missing", "fstab", lineIn("/etc/fstab", "tmpfs /scratch tmpfs size=1m 0 0"), correct},
		{"a share", "fstab", lineIn("/etc/fstab", "//files/share /mnt cifs guest 0 0"), correct},
		{"another ExecStart", "app", "services: [app], " + file(appUnit, "[Service]\nExecStart=sleep 1d\n"), correct},
		{"a unit before its program, no unit", "app", resources(file(appUnit, "[Service]\nExecStart=/usr/local/bin/app\n"),
			`type: file, params: {path: /usr/local/bin/app, mode: "0755", content: "#!/bin/sh\nexec sleep 1d"}`), correct},
		{"a program in a mount of the unit, no unit", "app",
			file(appUnit, "[Service]\nBindPaths=/usr/bin:/mnt\nExecStart=/mnt/sleep 1d\n"), correct},
		{"a disk", "fstab", lineIn("/etc/fstab", "/srv/disk.img /data ext4 loop,noatime,nodev,errors=remount-ro,x-systemd.device-timeout=5 0 0"), correct},
		{"a list of users", "ssh", "reload: [ssh], " + file(allowUsers, "AllowUsers admin@192.0.2.0/24\n"), correct},
		{"a key that depends on the address", "ssh", file(allowUsers, "Match User admin Address 192.0.2.0/24\nAuthorizedKeysFile /etc/ssh/keys/%u .ssh/authorized_keys\n"), correct},
		{"a second port", "ssh", "services: [ssh], " + file(allowUsers, "Port 2222\nPort 22\n"), correct},
		{"a PAM module", "ssh", lineIn("/etc/pam.d/sshd", "account required pam_access.so"), correct},
		{"another group", "ssh", "type: user, params: {name: admin, groups: adm sudo}", correct},
		{"the end of another administrator", "ssh", "type: user, params: {name: bob, groups: adm}", correct},
		{"a firewall with port 22", "ssh", "reload: [nftables], " + file("/etc/nftables.conf", inputChain("tcp dport 22 accept")), correct},
		{"a firewall for one interface", "ssh", file("/etc/nftables.conf", inputChain(`iif "eth0" ip saddr 192.0.2.0/24 tcp dport 22 accept`)), correct},
		{"a firewall with a rate limit", "ssh", "reload: [nftables], " + file("/etc/nftables.conf", inputChain("tcp dport 22 limit rate 60/minute accept")), correct},
	}
}

// TestDefaults_mistakesAndCorrectChanges applies each change as ssh HOST sudo keel apply does. Then it restarts the
// program that the change concerns, and asks a client of that program.
func TestDefaults_mistakesAndCorrectChanges(t *testing.T) {
	t.Parallel()

	isSample := os.Getenv("KEEL_TEST_SAMPLE") != ""

	for name, root := range map[string]string{"Debian 13": "server-root", "Debian 12": "web12-root"} {
		if isSample && root != "server-root" {
			continue
		}

		t.Run(name, func(t *testing.T) {
			t.Parallel()

			h := bootUsedWebHost(t, root)
			postgres := "/etc/postgresql/" + strings.TrimSpace(h.must("ls /etc/postgresql")) + "/main"

			for i, c := range slices.Concat(mistakes(postgres), lockouts(), correctChanges(postgres)) {
				if isSample && i%3 != 0 {
					continue
				}

				t.Run(c.consumer+", "+c.name, func(t *testing.T) {
					h.t = t

					canBoot := !strings.Contains(c.spec, " loop") // the host is a container without loop devices
					h.expectVerdict(c, (i%20 == 0 && canBoot) || strings.Contains(c.spec, "ufw"))
				})
			}
		})
	}
}

// bootUsedWebHost returns a host with all consumers, a firewall, and the second administrator bob.
func bootUsedWebHost(t *testing.T, root string) *host {
	parts.Need(t, "mkfs.ext4")

	h := bootWebRoot(t, root, "apache2", "haproxy", "postgresql", "ufw")

	h.write("/srv/harden", "nft -f - <<END\n"+inputChain("")+"END\n")
	h.write(proxySite, proxyTo("127.0.0.1:8081"))
	h.write(staticSite, serve("/srv/shop"))
	h.write("/srv/shop/index.html", "shop")
	h.write(apacheProxy, "ProxyPass /shop http://127.0.0.1:8081/\n")
	h.must(`sed -i 's/Listen 80$/Listen 8080/' /etc/apache2/ports.conf; a2enmod proxy_http
		printf 'listen relay\n bind :8083\n server one 127.0.0.1:8080\n' >>/etc/haproxy/haproxy.cfg
		printf 'frontend web\n bind :8081\n http-request return status 200\n' >>/etc/haproxy/haproxy.cfg
		echo 'add rule inet filter input tcp dport 23 drop' >>/etc/nftables.conf
		systemctl stop apache2; systemctl enable --now nftables; systemctl restart nginx apache2 haproxy
		touch /etc/fstab /etc/ssl/site.conf; echo 'include /etc/ssl/site.conf;' >/etc/nginx/conf.d/outside.conf
		truncate -s 4M /srv/disk.img /srv/blank.img
		systemctl add-wants multi-user.target app
		useradd -m -s /bin/bash -G sudo -p '*' bob`)
	h.setKey("bob", 1)

	must.NoError(t, exec.CommandContext(t.Context(), "mkfs.ext4", "-q", h.root()+"/srv/disk.img").Run())

	h.caller = &login{user: "admin"}

	return h
}

func (h *host) expectVerdict(c change, reboots bool) {
	const checksum = `grep 'admin\|bob' /etc/passwd; id admin; id bob; stat -c %a /home/admin
		find /etc/nginx /etc/apache2 /etc/haproxy /etc/postgresql /etc/apt /etc/fstab /etc/nftables.conf /etc/app.conf /etc/ssl/site.conf \
			/etc/systemd/system /etc/ssh /etc/pam.d /etc/sudoers.d /etc/ufw ! -type d -printf '%p %l %m\n' -type f -exec cksum {} + | sort`

	before := h.must("rm -f /run/done; " + checksum)
	started := h.must(nginxStart)
	apply := "apply -f " + h.declare("x", "{"+c.spec+"}")

	if c.want == correct {
		h.expect(apply, 0)
		h.expect("status", 0)
	} else {
		out := h.expect(apply, 16, c.want)
		h.t.Log(out)

		// Keel cannot know what else a script has done.
		if !strings.Contains(out, "rolled back: ") && (!strings.Contains(c.spec, "type: command") || !strings.Contains(out, "rollback incomplete")) {
			h.t.Error("nothing was rolled back")
		}

		if out, code := h.keel("status"); code == 0 || strings.Contains(out, "pending") {
			h.t.Errorf("keel status exits with %d:\n%s", code, out)
		}

		if c.want == isRejected && h.must(nginxStart) != started {
			h.t.Error("nginx was restarted")
		}
	}

	h.expectServes(c.consumer)

	if reboots {
		h.reboot()
		h.await("case $(systemctl is-system-running) in running | degraded) ;; *) false ;; esac")
		h.await(consumers()[c.consumer].client)
	}

	h.expectAdministrator()

	if c.want == correct {
		h.expect("undo", 0)
		h.expectServes(c.consumer)
	}

	if after := h.must(checksum); after != before {
		h.t.Errorf("the files differ:\n%s", cmp.Diff(strings.Split(before, "\n"), strings.Split(after, "\n")))
	}
}
