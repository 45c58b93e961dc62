package linux_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
)

const dataDir = "/var/db/keel/data"

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func open(t *testing.T, testCommand ...string) driver.Driver {
	must.NoError(t, os.MkdirAll("/var/db/keel/run", 0o700))
	runs, err := supervisor.Open(t.Context(), "/var/db/keel/run")
	must.NoError(t, err)
	d, err := linux.New(linux.Options{DataDir: dataDir, RunDir: linux.RunDir, Runs: runs, TestCommand: testCommand})
	must.NoError(t, err)
	return d
}

// openClean returns a driver. Afterwards it removes everything through the driver, and checks
// the kernel for leaks.
func openClean(t *testing.T) driver.Driver {
	d, ctx := open(t), context.WithoutCancel(t.Context())
	t.Cleanup(func() {
		for _, name := range []string{"ka", "kb", "ka-b"} {
			if err := d.Jails.Destroy(ctx, name); !errors.Is(err, driver.ErrNotFound) {
				must.NoError(t, err)
			}
			must.NoError(t, d.Jails.Forget(ctx, name))
			must.NoError(t, d.Isolate(ctx, func(p *isolation.Policy) { p.RemoveJail(name) }))
		}
		mounts, err := d.Mounts.List(ctx)
		must.NoError(t, errors.Join(err, d.Network.Prune(ctx)))
		for _, m := range slices.Backward(mounts) {
			if m.Source != "overlay" {
				must.NoError(t, d.Mounts.Unmount(ctx, m.Target))
			}
		}
		datasets, err := d.Datasets.List(ctx)
		must.NoError(t, err)
		for name := range datasets {
			if strings.Contains(name, "/test/") {
				must.NoError(t, d.Datasets.Destroy(ctx, name))
			}
		}
		if left := shell(t, machine.JailLeaks); left != "" {
			t.Errorf("leaked:\n%s", left)
		}
		shell(t, "for link in $(ls /sys/class/net | grep ^k); do ip link del $link; done")
	})
	return d
}

// interruptStart returns the supervisor that a killed agent has detached for a command. That has not begun to run.
func interruptStart(t *testing.T, name string, argv ...string) (late *exec.Cmd) {
	runs, err := supervisor.Open(t.Context(), "/var/db/keel/run")
	must.NoError(t, err)

	err = runs.Start(t.Context(), name, argv, func(_ context.Context, argv []string) error {
		late = exec.CommandContext(t.Context(), argv[0], argv[1:]...)

		return context.Canceled
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}

	return late
}

// apart returns a script that runs in its own container.
func apart(script string) driver.Command {
	return driver.Command{Argv: []string{"sh", "-c", script}, Apart: true}
}

// beginSession runs a command in the jail ka, and waits for the first line that it or runc prints.
// The channel delivers the error of Exec.
func beginSession(t *testing.T, d driver.Driver, session driver.Command) <-chan error {
	output, writer := io.Pipe()
	t.Cleanup(func() { _ = output.Close() })

	streams := command.Streams{Out: writer, Err: io.Discard}
	if session.Terminal != "" {
		sizes := make(chan command.Size, 1)
		sizes <- command.Size{Rows: 24, Columns: 80}
		streams.Terminal = sizes
	}

	result := make(chan error, 1)

	go func() {
		_, err := d.Jails.Exec(t.Context(), "ka", session, streams)

		_ = writer.CloseWithError(err)
		result <- err
	}()

	_, err := output.Read(make([]byte, 1))
	must.NoError(t, err)

	return result
}

// beforeRunc runs a script before each call of runc whose arguments contain words.
func beforeRunc(t *testing.T, words, script string) {
	runc, err := exec.LookPath("runc")
	must.NoError(t, err)

	wrapper := fmt.Sprintf(`#!/bin/sh
case "$* " in *" %s "*) %s; esac
exec %s "$@"`, words, script, runc)

	const firstInPath = "/usr/local/sbin/runc"

	must.NoError(t, os.WriteFile(firstInPath, []byte(wrapper), 0o755))
	t.Cleanup(func() { must.NoError(t, os.Remove(firstInPath)) })
}

func traffic() *contract.Traffic {
	return &contract.Traffic{
		Serve: "nc -ll -p 80 -e hostname",
		Impersonate: func(_, victim driver.Link) string {
			return fmt.Sprintf("ip link set eth0 address %s; ip addr add %s dev eth0; arping -U -c 1 -I eth0 %s",
				victim.MACs[1], victim.Address, victim.Address.Addr())
		},
		Neighbour: func(t *testing.T) func(string) string {
			t.Cleanup(func() { shell(t, "ip link del uplink; ip netns del neighbour") })
			shell(t, `ip netns add neighbour
				ip link add uplink type veth peer name eth0 netns neighbour
				ip addr add `+contract.HostAddress+`/24 dev uplink
				ip link set uplink up
				ip -n neighbour addr add `+contract.NeighbourAddress+`/24 dev eth0
				ip -n neighbour link set eth0 up`)

			return func(script string) string {
				return shell(t, "nsenter --net=/run/netns/neighbour busybox sh -c '"+script+"' 2>/dev/null || :")
			}
		},
		RouteToHost: func(address string) string { return "ip route add " + address + " via " + contract.HostAddress },
		BlockNeighbour: func(t *testing.T) {
			t.Cleanup(func() { shell(t, "nft delete table inet operator") })
			shell(t, `nft add table inet operator
				nft add chain inet operator forward '{ type filter hook forward priority 0; }'
				nft add rule inet operator forward ip saddr `+contract.NeighbourAddress+` drop`)
		},
	}
}

const busybox = "local/keel/base/busybox"

// sleep runs until the file /exit appears.
var sleep = []string{"/bin/sh", "-c", "until rm /exit 2>/dev/null; do sleep 0.05; done; exit 3"}

func importBusybox(t *testing.T) {
	must.NoError(t, open(t).Datasets.Create(t.Context(), busybox, 0, func(dir string) error {
		return exec.Command("tar", "-xf", "/images/busybox.tar.gz", "-C", dir).Run()
	}))
}

func start(t *testing.T, d driver.Driver, name string) {
	root := "local/keel/test/" + name

	must.NoError(t, d.Datasets.Clone(t.Context(), busybox, root, 0))
	must.NoError(t, d.Jails.Create(t.Context(), driver.Config{Name: name, Hostname: name, Root: d.Datasets.Path(root)}))
	must.NoError(t, d.Jails.Start(t.Context(), name, driver.Command{Argv: []string{"sleep", "1234"}}))
}

func testContract(t *testing.T) {
	contract.JailDriver(t, contract.JailHost{
		Driver: openClean, Image: busybox, Pool: "local/keel/test", Sleep: sleep,
		Talk:    []string{"/bin/sh", "-c", "cat; id -un >&2; exit 3"},
		Restart: func(t *testing.T, _ driver.Driver) driver.Driver { return open(t) },
		Exit: func(t *testing.T, d driver.Driver, name string) {
			must.NoError(t, os.WriteFile(d.Datasets.Path("local/keel/test/"+name)+"/exit", nil, 0o644))
		},
		Foreign: func(t *testing.T, _ driver.Driver, name string) { shell(t, "ip link add "+name+"a type bridge") },
		Traffic: traffic(),
	})
}

func TestDriver(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		importBusybox(t)
		testContract(t)

		t.Run("a symlink at /dev changes nothing on the host", func(t *testing.T) {
			const root = "local/keel/test/ka"

			d := openClean(t)
			victim := t.TempDir()

			must.NoError(t, d.Datasets.Clone(t.Context(), busybox, root, 0))
			must.NoError(t, d.Jails.Create(t.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: d.Datasets.Path(root)}))
			shell(t, fmt.Sprintf("cd %s; rm -rf dev; ln -s %s dev", d.Datasets.Path(root), victim))

			streams := command.Streams{Out: io.Discard, Err: io.Discard}
			status, err := d.Jails.Exec(t.Context(), "ka", apart("test -c /dev/null -a ! -h /dev"), streams)

			if left := shell(t, "ls -A "+victim); status != 0 || err != nil || left != "" {
				t.Errorf("got the status %d and %v, and the host has %q", status, err, left)
			}
		})
		t.Run("a killed monitor does not lead to two commands", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")
			shell(t, "pkill -KILL -x jail-monitor; until test -h /var/db/keel/run/ka/last/exit; do :; done")
			if list, err := d.Jails.List(t.Context()); err != nil || !list["ka"].Alive {
				t.Errorf("got %+v, %v, want it alive", list, err)
			}
			must.NoError(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: sleep}))
			shell(t, "! pgrep -fx 'sleep 1234'")
		})
		t.Run("an interrupted start does not run after the jail was destroyed", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")
			must.NoError(t, d.Jails.Stop(t.Context(), "ka"))
			shell(t, "until test -h /var/db/keel/run/ka/last/exit; do :; done")

			trace := t.TempDir() + "/trace"
			late := interruptStart(t, "ka", "touch", trace)

			must.NoError(t, d.Jails.Destroy(t.Context(), "ka"))
			_ = late.Run() // it gives up

			if _, err := os.Stat(trace); err == nil {
				t.Error("the command has run")
			}
		})
		t.Run("a cancelled exec leaves no process", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")
			ctx, cancel := context.WithCancel(t.Context())
			r, w := io.Pipe()
			go func() { _, _ = r.Read(make([]byte, 8)); cancel() }()
			_, err := d.Jails.Exec(ctx, "ka", driver.Command{Argv: []string{"sh", "-c", "echo; sleep 4321; true"}}, command.Streams{Out: w, Err: io.Discard})
			if !errors.Is(err, context.Canceled) {
				t.Errorf("got %v", err)
			}
			shell(t, "! pgrep -f 'sleep [4]321'")
		})
		t.Run("a cancelled exec leaves no orphan to a command that is PID 1", func(t *testing.T) {
			const root = "local/keel/test/ka"

			d := openClean(t)
			must.NoError(t, d.Datasets.Clone(t.Context(), busybox, root, 0))

			config := driver.Config{Name: "ka", Hostname: "ka", Root: d.Datasets.Path(root), Sandbox: driver.Sandbox{NoInit: true}}
			must.NoError(t, d.Jails.Create(t.Context(), config))
			must.NoError(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: []string{"sleep", "1234"}}))

			ctx, cancel := context.WithCancel(t.Context())
			r, w := io.Pipe()
			go func() { _, _ = r.Read(make([]byte, 8)); cancel() }()

			dump := driver.Command{Argv: []string{"sh", "-c", "(echo; exec sleep 4321) | cat; true"}}
			if _, err := d.Jails.Exec(ctx, "ka", dump, command.Streams{Out: w, Err: io.Discard}); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v", err)
			}

			must.NoError(t, runScript(t, d, "! grep -x 'PPid:.1' /proc/[0-9]*/status"))
		})
		t.Run("destroying a jail ends a session that has no container yet", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			beforeRunc(t, "run --bundle", "echo; exec sleep 4321")
			result := beginSession(t, d, apart("true"))

			must.NoError(t, d.Jails.Destroy(t.Context(), "ka"))
			shell(t, "! pgrep -fx 'sleep 4321'")

			if err := <-result; err == nil || !strings.Contains(err.Error(), "the jail was stopped") {
				t.Errorf("the session ended with %v", err)
			}
		})
		t.Run("no session begins while a jail is destroyed", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			shell(t, "mkfifo /tmp/deleting /tmp/resume")
			beforeRunc(t, "delete --force main", "echo >/tmp/deleting; cat /tmp/resume")

			destroyed := make(chan error)
			go func() { destroyed <- d.Jails.Destroy(t.Context(), "ka") }()
			shell(t, "cat /tmp/deleting")

			_, err := d.Jails.Exec(t.Context(), "ka", apart("true"), command.Streams{Out: io.Discard, Err: io.Discard})
			if !errors.Is(err, driver.ErrNotFound) {
				t.Errorf("got %v, want ErrNotFound", err)
			}

			shell(t, "echo >/tmp/resume")
			must.NoError(t, <-destroyed)
		})
		t.Run("destroying a jail waits for no client of a session", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			beginSession(t, d, apart("yes")) // nobody reads the rest
			must.NoError(t, d.Jails.Destroy(t.Context(), "ka"))
			shell(t, "! pgrep -x yes")
		})
		t.Run("destroying a jail kills the containers that runc has lost", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			beginSession(t, open(t), apart("echo; sleep 4321")) // of an earlier agent
			shell(t, "cd "+linux.RunDir+"/jails/ka; rm -r runc pid")

			must.NoError(t, d.Jails.Destroy(t.Context(), "ka"))
			shell(t, "! pgrep -fx 'sleep (1234|4321)'")
		})
		t.Run("a terminal session that hangs in its start keeps no dead jail alive", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			// Like runc while it waits for the terminal, this reaps no child that dies in the jail.
			beforeRunc(t, "exec --pid-file", `exec nsenter --target "$(cat "$2/../pid")" --pid --no-fork \
				sh -c 'sleep 4321 & printf .; exec sleep 4321'`)
			result := beginSession(t, d, driver.Command{Argv: []string{"sh"}, Terminal: "xterm"})

			must.NoError(t, d.Jails.Stop(t.Context(), "ka"))
			shell(t, "timeout 20 sh -c 'until test -h /var/db/keel/run/ka/last/exit; do sleep 0.05; done'")

			if err := <-result; err == nil || !strings.Contains(err.Error(), "the jail was stopped") {
				t.Errorf("the session ended with %v", err)
			}
		})
		t.Run("the mount of a killed runc blocks neither start nor destruction", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			leaveMount := func(container string) {
				dir := linux.RunDir + "/jails/ka/runc/" + container
				shell(t, "mkdir -p "+dir+"; cd "+dir+"; touch runc.abcdef; mount --bind /bin/true runc.abcdef")
			}

			leaveMount("main")
			must.NoError(t, d.Jails.Start(t.Context(), "ka", driver.Command{Argv: sleep}))

			if list, err := d.Jails.List(t.Context()); err != nil || !list["ka"].Alive {
				t.Errorf("got %+v, %v, want it alive", list, err)
			}

			leaveMount("exec1")
			must.NoError(t, d.Jails.Destroy(t.Context(), "ka"))

			leaveMount("exec2") // after an earlier Keel has failed to remove the rest
			must.NoError(t, d.Jails.Forget(t.Context(), "ka"))
		})
		t.Run("an unreadable run directory affects one jail", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")
			start(t, d, "kb")
			must.NoError(t, os.Symlink("damaged", "/var/db/keel/run/ka/last/exit"))
			if list, err := d.Jails.List(t.Context()); err != nil || list["ka"].Unknown == "" || !list["kb"].Alive {
				t.Errorf("got %+v, %v", list, err)
			}
			must.NoError(t, os.Remove("/var/db/keel/run/ka/last/exit"))
			if err := d.Datasets.Destroy(t.Context(), busybox); !errors.Is(err, driver.ErrBusy) {
				t.Errorf("destroying the image of a jail: %v", err)
			}
		})
		t.Run("destroying a volume deletes nothing through a mount inside it", func(t *testing.T) {
			const volume = "local/keel/test/volume"

			d := openClean(t)
			must.NoError(t, d.Datasets.Create(t.Context(), volume, 0, nil))
			inside := d.Datasets.Path(volume) + "/backup"
			shell(t, "mkdir /srv/precious "+inside+"; echo data >/srv/precious/file; mount --bind /srv/precious "+inside)

			if err := d.Datasets.Destroy(t.Context(), volume); !errors.Is(err, driver.ErrBusy) {
				t.Errorf("got %v, want ErrBusy", err)
			}
			if _, err := os.Stat("/srv/precious/file"); err != nil {
				t.Errorf("the host's file is gone: %v", err)
			}

			shell(t, "umount "+inside)
			must.NoError(t, d.Datasets.Destroy(t.Context(), volume))
		})
		t.Run("removing limits waits for a process that is about to exit", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")
			must.NoError(t, d.Jails.Destroy(t.Context(), "ka"))

			shell(t, `cd /sys/fs/cgroup; [ ! -d pids ] || cd pids; mkdir -p keel-jails/ka/late
				sleep 0.5 >/dev/null 2>&1 & echo $! >keel-jails/ka/late/cgroup.procs`)
			must.NoError(t, d.Jails.RemoveLimits(t.Context(), "ka"))
		})
		t.Run("damaged properties are repaired, unless they named an origin", func(t *testing.T) {
			const volume = "local/keel/test/data"

			d := openClean(t)
			start(t, d, "ka")
			must.NoError(t, d.Datasets.Create(t.Context(), volume, 1<<20, nil))

			ofRoot := dataDir + "/test+ka/meta.json"
			defer shell(t, "mv /tmp/meta.json "+ofRoot)
			shell(t, "cp "+ofRoot+" /tmp/meta.json; truncate -s 25 "+ofRoot+" "+dataDir+"/test+data/meta.json")

			must.NoError(t, d.Datasets.SetQuota(t.Context(), volume, 2<<20))
			datasets, err := d.Datasets.List(t.Context())
			must.NoError(t, err)
			if got := datasets[volume].Quota; got != 2<<20 {
				t.Errorf("the quota is %d", got)
			}

			if d.Datasets.SetQuota(t.Context(), "local/keel/test/ka", 2<<20) == nil {
				t.Error("the root was recorded without its origin")
			}
		})
		t.Run("a jail and a dataset of a newer format are left alone", func(t *testing.T) {
			d := openClean(t)
			start(t, d, "ka")

			files := linux.RunDir + "/jails/ka/jail.json " + dataDir + "/test+ka/meta.json"
			shell(t, `sed -i 's/"formatVersion":1/"formatVersion":2/' `+files)
			defer shell(t, `sed -i 's/"formatVersion":2/"formatVersion":1/' `+files)
			before := shell(t, "cat "+files)

			jails, err := d.Jails.List(t.Context())
			must.NoError(t, err)
			datasets, err := d.Datasets.List(t.Context())
			must.NoError(t, err)

			for i, err := range []error{
				errors.New(jails["ka"].Unknown),
				errors.New(datasets["local/keel/test/ka"].Unknown),
				d.Jails.Stop(t.Context(), "ka"),
				d.Jails.Destroy(t.Context(), "ka"),
				d.Datasets.SetQuota(t.Context(), "local/keel/test/ka", 1),
				d.Datasets.Destroy(t.Context(), "local/keel/test/ka"),
				d.Datasets.Destroy(t.Context(), busybox),
			} {
				if err == nil || !strings.Contains(err.Error(), "was written by a newer Keel") {
					t.Errorf("call %d: got %v", i, err)
				}
			}

			shell(t, "pgrep -fx 'sleep 1234'")
			if after := shell(t, "cat "+files); after != before {
				t.Errorf("the files have changed to %s", after)
			}
		})
		t.Run("volumes", func(t *testing.T) { testVolumes(t, busybox) })
	})
}
