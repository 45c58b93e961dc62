package jails

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/parts"
)

// A fileNeighbour is a hostile jail beside an observed one on node-1. They share the repository of their backups.
type fileNeighbour struct {
	cluster

	at int // the index of the hostile jail's node
}

// TestSoakNeighbour_files gives a jail generated trees, and takes them through each way of copying a volume. Each
// must either refuse, or keep everything. Meanwhile the jail changes other files, and its neighbour is observed.
//
// It has 8 rounds, or 200 with KEEL_SOAK=1. KEEL_SEED=N resumes at round N.
func TestSoakNeighbour_files(t *testing.T) {
	t.Parallel()

	n := bootFileNeighbour(t)
	n.buryMountPoint()

	first, err := strconv.Atoi(cmp.Or(os.Getenv("KEEL_SEED"), "1"))
	n.must(err)

	last := first + 7
	if os.Getenv("KEEL_SOAK") != "" {
		last = 200
	}

	const memory = "awk '/VmHWM/ {print $2 / 1024}' /proc/$(systemctl show --value -p MainPID keel-jail-agent)/status"

	node := n.nodes[0]
	before := node.number(memory)

	for seed := first; seed <= last && !t.Failed(); seed++ {
		n.round(seed)
	}

	after := node.number(memory)
	t.Logf("the agent's peak memory has gone from %.0f to %.0f MiB", before, after)

	if after > before+32 {
		t.Error("the agent has grown")
	}

	node.prints("keel get jails victim -o yaml", "restarts: 0")
}

func bootFileNeighbour(t *testing.T) *fileNeighbour {
	c := bootCluster(t)

	for _, node := range c.nodes {
		node.installRestic()
		node.sh("RESTIC_PASSWORD=hunter2 restic init -r /srv/backups") // Keel creates none for a volume that has moved
		node.write("/etc/systemd/system/keel-jail-agent.service.d/test.conf",
			"[Service]\nEnvironment=KEEL_JAIL_AGENT_ALLOW_BACKUP_PATH=/srv/backups KEEL_JAIL_AGENT_BACKUP_MAX_PAUSE=1m")
	}

	c.write("/etc/keel/keel.yaml", `controlplane: {advertise-addr: ["192.0.2.2:7620"], heartbeat-interval: 1s}`)
	c.sh(c.commands(clusterGuide, "Start the control plane"))
	c.join("192.0.2.2:7620")

	c.write("/root/secret.yaml", `{apiVersion: keel/v1, kind: Secret, metadata: {name: backups},
		stringData: {RESTIC_REPOSITORY: /srv/backups, RESTIC_PASSWORD: hunter2}}`)
	c.sh(asOperator + "keel apply -f secret.yaml; keel cluster cordon node-2 node-3")

	for name, script := range map[string]string{
		"victim":  "echo served >/a/data/index.html; exec httpd -f -h /a/data",
		"hostile": "cd /a/data; while sleep 0.2; do rm -rf x y; mkdir -p x/x/x; mv x y; ln -s /etc x; done",
	} {
		c.sh(asOperator + c.declare(name, script, `image: "`+registry+`/library/busybox:1"`, "user: root", "stopGracePeriod: 0s",
			"volumes: [{name: "+name+", mountPath: /a/data, backup: {secret: backups, every: 24h}}]") + " --wait")
	}

	c.sh(asOperator + "keel cluster uncordon node-2; keel volume backup victim; keel volume backup hostile")

	return &fileNeighbour{cluster: c}
}

// buryMountPoint has the jail move the parent of its volume below 300 long directories.
func (n *fileNeighbour) buryMountPoint() {
	node := n.nodes[0]

	node.sh(`keel exec hostile -- sh -ec 'cd /; mv a b
		for i in $(seq 300); do mkdir c; mv b c/` + strings.Repeat("x", 250) + `; mv c b; done'`)
	node.prints("awk 'length > 4096' /proc/self/mountinfo", "^$")
	node.sh(node.declare("late", "sleep 1d", `image: "`+registry+`/library/busybox:1"`, "stopGracePeriod: 0s",
		"volumes: [{name: late, mountPath: /data}]") + " --wait; keel delete jail/late --wait")

	n.sh(asOperator + "keel cluster cordon node-2; keel delete jail/hostile; keel apply -f hostile.yaml --wait; keel cluster uncordon node-2")
}

func (n *fileNeighbour) tree() string {
	return n.nodes[n.at].Root() + "/var/db/keel/data/volumes+hostile/fs/tree"
}

func (n *fileNeighbour) round(seed int) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))

	n.must(os.RemoveAll(n.tree()))
	n.plantTree(random)

	n.must(unix.Setxattr(filepath.Dir(n.tree()), "user.round", fmt.Append(nil, seed), 0))

	excess := n.plantExcess(random)
	want := n.describeTree()

	// In each pair, the second command brings back what the first has stored.
	ways := [][2]string{
		{"keel volume snapshot hostile --max-pause 1m >made", "keel volume restore hostile --yes $(grep -Eo '[0-9-]+-manual' made)"},
		{"keel volume backup hostile >made", "keel volume restore hostile --yes $(cut -d' ' -f3 made)"},
		{"keel volume export hostile made --max-pause 1m", "keel volume import hostile made --replace"},
		{fmt.Sprint("keel volume move --discard-snapshots hostile node-", 2-n.at), ""},
	}

	way := ways[seed%len(ways)]

	var observing sync.WaitGroup
	defer observing.Wait()

	observing.Go(func() {
		const observe = "keel exec victim -- wget -qO- 127.0.0.1 | grep served; timeout 60 keel volume backup victim"

		if out, err := n.nodes[0].try(observe); err != nil {
			n.Errorf("round %d: the neighbour has failed: %v\n%s", seed, err, out)
		}
	})

	out, err := n.try(asOperator + "rm -f made; " + way[0])
	n.Logf("round %d: %s, with %q: %v", seed, way[0], excess, err)

	switch {
	case err != nil && (excess == "" || !strings.Contains(out, excess)):
		n.Fatalf("got\n%s", out)
	case err != nil:
	case way[1] == "":
		n.at = 1 - n.at
		n.eventually(asOperator + "keel volume backup hostile || test -n '" + excess + "'") // the first one there is due
	default:
		n.must(os.RemoveAll(n.tree()))
		n.sh(asOperator + way[1])
	}

	if got := n.describeTree(); got != want {
		n.Errorf("round %d: the tree was\n%s\nand is\n%s", seed, want, got)
	}
}

// plantTree makes odd files that every copy has to keep.
func (n *fileNeighbour) plantTree(random *rand.Rand) {
	names := []string{"a", " ", "-rf", "new\nline", "\xff", `\*"`, "ü", strings.Repeat("n", 240)}
	xattrs := []string{"user.a=b", "user.%3D", "user.new\nline", "user.ü"}
	pick := func(from []string) string { return from[random.IntN(len(from))] }

	dirs := []string{n.tree()}
	files := []string{n.tree() + "/first"}
	n.must(errors.Join(os.Mkdir(dirs[0], 0o755), os.WriteFile(files[0], nil, 0o600)))

	for i := range 40 {
		name := fmt.Sprint(pick(dirs), "/", pick(names), i)

		switch random.IntN(6) {
		case 0:
			name += strings.Repeat("/d", random.IntN(20))
			n.must(os.MkdirAll(name, 0o750))
			dirs = append(dirs, name)
		case 1:
			n.must(os.Link(pick(files), name))
		case 2:
			n.must(os.Symlink(pick([]string{"/etc/shadow", "../../../..", "."}), name))
		case 3:
			n.must(unix.Mkfifo(name, 0o640))
		default:
			n.must(errors.Join(os.WriteFile(name, []byte(name), 0o600), os.Truncate(name, 1<<random.IntN(24))))
			files = append(files, name)
		}

		n.must(os.Lchown(name, random.IntN(1<<22), random.IntN(100)))
		n.must(unix.Chmod(pick(files), random.Uint32N(0o10000)))
		n.must(unix.Lsetxattr(pick(slices.Concat(files, dirs)), pick(xattrs), []byte(pick(names))[1:], 0))
	}
}

// plantExcess may add what a copy is allowed to refuse, and returns the words for that.
func (n *fileNeighbour) plantExcess(random *rand.Rand) (refusal string) {
	name := n.tree() + "/excess"

	switch random.IntN(8) {
	case 0:
		n.must(os.Mkdir(name, 0o700))

		for range 1500 {
			n.must(os.Mkdir(name+"~", 0o700))
			n.must(os.Rename(name, name+"~/"+strings.Repeat("x", 250)))
			n.must(os.Rename(name+"~", name))
		}

		return "is longer than"
	case 1:
		n.must(errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, 15e12)))
		return "of holes"
	case 2:
		n.must(unix.Lsetxattr(n.tree()+"/first", "user.\xff", nil, 0))
		return "extended attribute"
	case 3:
		n.must(os.Symlink("\xff", name))
		return "not UTF-8"
	default:
		return ""
	}
}

// describeTree uses other programs than Keel.
func (n *fileNeighbour) describeTree() string {
	parts.Need(n.TB, "getfattr")

	out, err := exec.Command("sh", "-ec", `cd "$0"; export LC_ALL=C
		each() { find . -name 'xxx*' -prune -o "$@"; }
		each -printf '%p %y %m %U:%G %T@ %n %l\n' | sort
		each -type f -printf '%p %s\n' -size -99M -exec cksum {} + | sort
		each -type f -size +2M -printf '%k\n' | awk '$1 > 2048 {print "a hole is filled"}'
		each -print0 | sort -z | xargs -0 getfattr -h -d -e hex ..`, n.tree()).CombinedOutput()
	if err != nil {
		n.Fatalf("%v: %s", err, out)
	}

	return string(out)
}
