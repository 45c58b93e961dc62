package jails

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/machine"
)

// TestSoakNetworks gives two generated projects to Docker and to Keel, and compares who reaches whom. It tries two
// seeds, or 50 with KEEL_SOAK=1. KEEL_SEED=N resumes at seed N.
func TestSoakNetworks(t *testing.T) {
	t.Parallel()

	hosts := bootHostPair(t)

	first, err := strconv.Atoi(cmp.Or(os.Getenv("KEEL_SEED"), "1"))
	hosts.keel.must(err)

	last := first + 1
	if os.Getenv("KEEL_SOAK") != "" {
		last = 50
	}

	for seed := first; seed <= last; seed++ {
		projects := drawNetworks(rand.New(rand.NewPCG(uint64(seed), 0)))

		inDocker := projects.paths(hosts.docker)
		inKeel := projects.paths(hosts.keel)
		t.Logf("seed %d: %d open paths", seed, len(inDocker))

		if !slices.Equal(inDocker, inKeel) || len(inDocker) == 0 {
			t.Errorf("seed %d: %v\nDocker: %q\nKeel:   %q", seed, projects, inDocker, inKeel)
		}
	}
}

// networkedProjects has the Compose files of the projects a and b. Their services are a0 to a2, and b0 to b2.
type networkedProjects map[string]object

func drawNetworks(random *rand.Rand) networkedProjects {
	projects := networkedProjects{}

	var existing []string

	for _, project := range []string{"a", "b"} {
		networks := object{}
		for _, name := range []string{"default", "front", "back"} {
			networks[name] = object{"internal": random.IntN(3) == 0}
		}

		if len(existing) > 0 {
			networks["front"] = object{"external": true, "name": existing[random.IntN(len(existing))]}
		}

		services := object{}

		for i := range 3 {
			joined := slices.Sorted(maps.Keys(networks))
			random.Shuffle(len(joined), reflect.Swapper(joined))
			joined = joined[:1+random.IntN(2)]

			services[fmt.Sprint(project, i)] = object{"image": siteImage, "networks": joined}
			existing = append(existing, project+"_"+joined[0])
		}

		projects[project] = object{"services": services, "networks": networks}
	}

	return projects
}

// paths returns the connections that work: by name, by any address of the server, and to another machine.
func (p networkedProjects) paths(h host) []string {
	const script = `for project in a b; do (cd $project; compose up --detach --wait) >log 2>&1 || { cat log; exit 1; }; done
		inside() { (cd ${1%?}; compose exec -T $1 sh -c "$2" </dev/null); }

		services='a0 a1 a2 b0 b1 b2'
		targets=outside=` + registry + `
		for service in $services; do
			addresses=$(inside $service 'until wget -qO /dev/null 127.0.0.1; do sleep 1; done 2>/dev/null; ip -o -4 address')
			targets="$targets name-$service=$service $(echo "$addresses" | awk -F'[ /]+' "/eth/ {printf \"$service=%s \", \$4}")"
		done

		for service in $services; do
			inside $service "for target in $targets; do
				timeout 5 wget -qO /dev/null \${target#*=} && echo $service:\${target%=*} &
			done 2>/dev/null; wait"
		done | sort -u

		for project in b a; do (cd $project; compose down --volumes) >log 2>&1 || { cat log; exit 1; }; done`

	for name, project := range p {
		data, err := json.Marshal(project)
		h.must(err)
		h.write("/root/"+name+"/compose.yaml", string(data))
	}

	return strings.Fields(h.sh(script))
}

func TestDockerAfterKeel_protectsItsContainers(t *testing.T) {
	t.Parallel()

	node := host{t, machine.Boot(t, machine.Options{Root: "docker-root", Containers: true})}
	node.installPackage()
	node.sh("sysctl net.ipv4.ip_forward=0")

	peer := startWithBusyBox(node)

	node.sh(`systemctl start docker; docker import /images/busybox.tar.gz busybox
		docker run -d -p 81:80 busybox sh -c 'httpd -p 82; ` + serveName + "'")

	peer.eventually("curl -fsS -m 1 --fail-early 192.0.2.1:81 192.0.2.1:8080")
	node.sh("curl -sS 172.17.0.2:82")
	peer.fails("ip route add 172.17.0.0/16 via 192.0.2.1; curl -sS -m 1 172.17.0.2:82", "imed out|imeout")
}
