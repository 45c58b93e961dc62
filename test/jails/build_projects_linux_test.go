package jails

import (
	"fmt"
	"os"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// pushLanguage publishes the base image with a language's tools.
func (b buildHost) pushLanguage(name string) {
	layer, err := loadLayer("builders-root", name)()
	b.must(err)

	environment := []string{"PATH=/usr/local/go/bin:/usr/bin:/bin", "GOCACHE=/go/cache", "CGO_ENABLED=0"}
	b.registry.pushLayers("library/"+name+":latest", v1.Config{Env: environment}, layer)
}

// TestBuild_likeDockerCompose builds, edits and rolls back the projects in testdata/builds, with both builders. Docker
// Compose says what each version must answer.
func TestBuild_likeDockerCompose(t *testing.T) {
	t.Parallel()

	b := bootBuildHost(t)
	b.startDocker()

	for name, base := range map[string]string{"go": "golang", "node": "node", "python": "python"} {
		t.Run(name, func(t *testing.T) {
			b.pushLanguage(base)

			p := host{t, b.Host}.newProject(name, "")
			p.must(os.CopyFS(p.Root()+p.dir, os.DirFS("testdata/builds/"+name)))

			// The first deploys with Docker Compose.
			commands := []string{"docker compose", "keel compose -p a", "KEEL_BUILD_WITH=buildah keel compose -p b"}

			each := func(from int, arguments string) {
				for i, command := range commands[from:] {
					p.sh(fmt.Sprintf("%sPORT=%d %s %s", p.prelude, 8000+from+i, command, arguments))
				}
			}

			expect := func(want string) {
				for _, port := range []string{"8001", "8002"} {
					p.eventually("curl -fsS 127.0.0.1:" + port + " | tee /dev/stderr | grep -qxF " + quote(want))
				}
			}

			var answers []string

			for _, version := range []string{"first", "second"} {
				p.write(p.dir+"/version", version)
				each(0, "up -d --build --wait")

				p.eventually("curl -fsS 127.0.0.1:8000 | grep " + version)
				answers = append(answers, p.sh("curl -fsS 127.0.0.1:8000"))
				expect(answers[len(answers)-1])
			}

			each(1, "rollback")
			expect(answers[0])
			each(0, "down --volumes")
		})
	}
}

// BenchmarkTenBuilds measures up -d --build for ten services that each have a small image, if one of them has changed.
func BenchmarkTenBuilds(b *testing.B) {
	const services, rounds = 10, 3

	h := bootBuildHost(b)
	h.startDocker()

	seconds := map[string][]float64{}

	// The first round builds all images.
	for round := range rounds + 1 {
		for _, program := range []string{"docker", "keel"} {
			p := h.newProject(program, "")

			var declared []string

			for i := range services {
				declared = append(declared, fmt.Sprintf("s%d: {build: s%[1]d, command: [sleep, 1d], stop_signal: SIGKILL}", i))
				p.write(fmt.Sprintf("%s/s%d/Dockerfile", p.dir, i), "FROM nginx\nCOPY page /")
				p.write(fmt.Sprintf("%s/s%d/page", p.dir, i), fmt.Sprint(program, i))
			}

			p.edit(declared...)
			p.write(p.dir+"/s0/page", fmt.Sprint(program, " round ", round))

			if took := p.seconds(p.prelude + program + " compose up -d --build"); round > 0 {
				seconds[program] = append(seconds[program], took)
			}

			p.sh(p.prelude + program + " compose up -d --wait")
		}
	}

	b.ReportMetric(median(seconds["keel"]), "s")
	b.ReportMetric(median(seconds["keel"])/median(seconds["docker"]), "keel/docker")
}

// BenchmarkBuild measures the time from a one-line edit until the service answers with it, through up -d --build. Docker
// Compose and Keel take turns on one host. The small image has 2 MB, and the large one 300 MB.
//
// The aim is 1.3 of Docker's time, and that Keel's memory does not depend on the image.
func BenchmarkBuild(b *testing.B) {
	const rounds = 5

	h := bootBuildHost(b)
	h.startDocker()
	h.pushLanguage("golang")

	commands := map[string]string{"docker": "docker", "buildx": "keel", "buildah": "KEEL_BUILD_WITH=buildah keel"}

	for _, image := range [][2]string{{"small", "nginx"}, {"large", "golang"}} {
		milliseconds := map[string][]float64{}

		// The first round pulls the base image.
		for round := range rounds + 1 {
			for i, name := range []string{"docker", "buildx", "buildah"} {
				p := h.newProject(name, "")
				p.edit(fmt.Sprintf("web: {build: ., ports: ['127.0.0.1:%d:80']}", 8000+i))
				p.write(p.dir+"/Dockerfile", "FROM "+image[1]+`
COPY page /www/index.html
CMD ["sh", "-c", "trap exit TERM; httpd -f -h /www & wait $!"]`)

				page := fmt.Sprint(image[0], name, round)
				p.write(p.dir+"/page", page)

				took := p.number(p.prelude + fmt.Sprintf(`began=$(date +%%s%%N)
					%s compose up -d --build >log 2>&1 &
					until busybox wget -qO- 127.0.0.1:%d 2>/dev/null | grep -q %s; do sleep 0.01; done
					echo $(($(date +%%s%%N) - began)); wait $!`, commands[name], 8000+i, page))

				if round > 0 {
					milliseconds[name] = append(milliseconds[name], took/1e6)
				}
			}
		}

		for _, builder := range []string{"buildx", "buildah"} {
			b.ReportMetric(median(milliseconds[builder])/median(milliseconds["docker"]), image[0]+"-"+builder+"/docker")
		}

		peak := h.number("awk '/^VmHWM/ { print $2 / 1024 }' /proc/$(systemctl show -P MainPID keel-jail-agent)/status")
		b.ReportMetric(peak, image[0]+"-agent-MiB")
		b.Logf("%s: %v ms", image[0], milliseconds)
	}
}
