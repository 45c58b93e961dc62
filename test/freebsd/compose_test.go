//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

// shopFile is written as for Podman. Its verbs are the name of the database, and the text that web serves.
const shopFile = `name: shop
x-docs:
  ports:
    80: the site
services:
  %s:
    image: example.com/shop:1
    platform: freebsd
    command: [rows, db]
    annotations:
      org.freebsd.jail.allow.sysvipc: "true"
    shm_size: 128m
    volumes: [data:/data]
    networks: {default: {aliases: [database]}}
    restart: unless-stopped
  web:
    image: example.com/shop:1
    command: [serve, %s]
    ports: ["8080:80"]
    depends_on: [%[1]s]
    restart: unless-stopped
volumes:
  data:
`

// importImage moves the tag to an image with $VERSION, for the release $RELEASE or else this one.
const importImage = `mkdir -p image; cd image
base=/zroot/keel/base/system
test -e layer.tar || tar -cf layer.tar -C $base bin/workload bin/sh bin/sleep etc/passwd etc/group $(ls $base | grep ^lib)
printf '{"architecture": "%s", "os": "freebsd", "os.version": "%s", "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]},
	"config": {"Entrypoint": ["/bin/workload"], "Env": ["PATH=/bin", "VERSION=%s"]}}' \
	$(uname -m) ${RELEASE:-$(uname -r)} $(sha256 -q layer.tar) $VERSION >config.json
echo '[{"Config": "config.json", "Layers": ["layer.tar"]}]' >manifest.json
tar -cf image.tar config.json manifest.json layer.tar
keel image import example.com/shop:1 image.tar`

const composeUp = "keel compose up -d --remove-orphans"

// A shopStory has an application, and knows what Compose would have made of its steps.
type shopStory struct {
	*story

	database string
	text     string
	version  int
	rows     []string
}

func newShop(base *story) *shopStory {
	s := &shopStory{story: base, database: "db", text: "first"}

	s.afterwards("keel compose down --volumes --remove-orphans; rm compose.yaml")
	s.run("VERSION=0\n" + importImage)
	s.save()
	s.run(composeUp)

	return s
}

func (s *shopStory) save() { s.write("compose.yaml", fmt.Appendf(nil, shopFile, s.database, s.text)) }

// check asks the site, which adds a row and lists all.
func (s *shopStory) check() {
	const fromWeb = "jexec keel-shop-web /bin/workload get http://database"

	s.eventually(fromWeb + "; ./workload get http://" + s.address() + ":8080 | grep -w " + s.text)

	s.rows = append(s.rows, fmt.Sprint(s.next()))
	s.prints(fmt.Sprint(fromWeb, "/row/", s.serial, "; ", fromWeb, "/rows"), `\Astored\n`+strings.Join(s.rows, "\n")+`\z`)
}

// leavingAlone checks that a step does not restart the workloads with a certain first argument.
func (s *shopStory) leavingAlone(argument string, step func()) {
	processes := "pgrep -f '^/bin/workload " + argument + "' | sort"
	before := s.run(processes)

	step()
	s.prints(processes, `\A`+before+`\z`)
}

func TestCompose(t *testing.T) {
	s := newShop(&story{host: hosts(t, 1)[0]})
	s.check()

	s.run("keel compose exec -T db workload sysv")
	s.fails("keel compose exec -T web workload sysv", syscall.ENOSYS.Error())
	s.prints("keel compose run --rm -T web get http://db", `(?m)^db `)
	s.fails("RELEASE=99.0; VERSION=1\n"+importImage, "the image is for FreeBSD 99")

	s.leavingAlone("", func() {
		for key, want := range map[string]string{
			"cap_drop: [ALL]":            "cap_drop is not supported",
			"read_only: true":            "read_only is not supported",
			`ports: ["127.0.0.1:81:80"]`: "only works on Linux",
			"user: missing":              "missing",
			"annotations: [org.freebsd.jail.devfs_ruleset=4711]": "ruleset 4711",
			"volumes: [data:/a:ro, /a/b]":                        "no other volume may be mounted",
		} {
			s.write("more.yaml", []byte("services: {db: {environment: [A=b]}, web: {"+key+"}}"))
			s.fails("keel compose -f compose.yaml -f more.yaml up -d", want)
		}
	})
}

func TestCompose_refusesABuild(t *testing.T) {
	h := hosts(t, 1)[0]

	h.afterwards("rm -r built")
	h.run("mkdir built; cd built; echo 'FROM scratch' >Dockerfile; echo 'services: {web: {build: .}}' >compose.yaml")

	for _, command := range []string{"build", "up -d", "up -d --build"} {
		h.fails("cd built; keel compose "+command, "only Linux can build images: build and push the image elsewhere")
	}

	h.run("! keel get jails built-web")
}

func TestHistories_ofAnApplication(t *testing.T) {
	tellStories(t, func(base *story) {
		s := newShop(base)
		s.check()

		s.unfold(map[string]func(){
			"up":           func() { s.leavingAlone("", func() { s.run(composeUp) }) },
			"edit":         func() { s.leavingAlone("rows", s.edit) },
			"rename":       s.rename,
			"move the tag": s.moveTag,
			"down":         func() { s.interrupt("keel compose down", composeUp) },
			"stop":         func() { s.interrupt("keel compose stop", s.pick("keel compose start", composeUp)) },
			"restart":      func() { s.leavingAlone("serve", func() { s.run("keel compose restart " + s.database) }) },
			"run":          func() { s.leavingAlone("", func() { s.run("keel compose run --rm -T web get http://database") }) },
			"crash":        func() { s.run("pkill -KILL -f '^/bin/workload " + s.pick("rows", "serve") + "'") },
			"reboot":       func() { s.restart(s.pick("shutdown -r now", "reboot -nq")) },
		}, s.check)
	})
}

func (s *shopStory) edit() {
	s.text = fmt.Sprint("text", s.next())
	s.save()
	s.run(composeUp)
}

func (s *shopStory) rename() {
	s.database = "store"
	s.save()

	s.leavingAlone("", func() { s.fails("keel compose up -d", "remove-orphans") })
	s.run(composeUp)
}

func (s *shopStory) moveTag() {
	s.version++

	s.leavingAlone("", func() { s.run(fmt.Sprintf("VERSION=%d\n%s", s.version, importImage)) })
	s.prints(composeUp+"; keel compose exec -T web sh -c 'echo is $VERSION'", fmt.Sprint("is ", s.version))
}

func (s *shopStory) interrupt(stop, start string) {
	s.run(stop)
	s.fails("pgrep -f '^/bin/workload'", `\A\z`)
	s.run(start)
}
