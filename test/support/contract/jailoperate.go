package contract

import (
	"bufio"
	"errors"
	"io"
	"os"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

func (f *jailFixture) privatePort() {
	neighbour := f.h.Traffic.Neighbour(f.T)
	gateway := firstLink().Gateway.Addr().String()
	neighbour(f.h.Traffic.RouteToHost(gateway))

	f.server(firstLink())
	f.server(secondLink())

	f.do(f.d.Network.Publish(f.Context(), firstLink(), []apijail.Port{
		{ContainerPort: 80, HostPort: publishedPort, HostIP: gateway},
		{ContainerPort: 80, HostPort: publishedPort + 1},
	}))

	f.reaches("the host", fromHost, gateway, publishedPort, "ka")
	f.reaches("another jail", f.fromJail("kb"), gateway, publishedPort, "ka")
	f.reaches("a neighbour", fetcherOf(neighbour), HostAddress, publishedPort+1, "ka")
	f.cannotReach("a neighbour with a route", fetcherOf(neighbour), gateway, publishedPort)
}

func (f *jailFixture) sharedFile() {
	source := f.TempDir() + "/shared-file"
	f.do(os.WriteFile(source, []byte("first"), 0o644))

	for _, name := range []string{"ka", "kb"} {
		f.do(f.d.Datasets.Clone(f.Context(), f.h.Image, f.dataset(name), 0))

		f.do(f.d.Jails.Create(f.Context(), driver.Config{
			Name:     name,
			Hostname: name,
			Root:     f.path(name),
			Files:    []driver.File{{Path: "/etc/hosts", Source: source}},
		}))

		f.start(name)
		f.equal("the file in "+name, f.script(name, "echo changed >/etc/hosts; cat /etc/hosts"), "first")
	}

	f.do(f.d.Jails.Destroy(f.Context(), "ka"))
	f.do(os.WriteFile(source, []byte("the second"), 0o644))
	f.equal("the file after a change", f.script("kb", "cat /etc/hosts"), "the second")
}

func (f *jailFixture) execApart() {
	f.jail("ka")
	first := f.start("ka")

	input, typed := io.Pipe()
	printed, output := io.Pipe()
	session := driver.Command{Argv: []string{"/bin/sh", "-c", "echo before; read word; echo $word"}, Apart: true}

	go func() {
		_, err := f.d.Jails.Exec(f.Context(), "ka", session, command.Streams{In: input, Out: output, Err: io.Discard})
		_ = output.CloseWithError(err)
		_ = input.Close()
	}()

	lines := bufio.NewScanner(printed)
	lines.Scan()
	f.equal("the first line", lines.Text(), "before")

	if second := f.start("ka"); second == first {
		f.Errorf("the command still has PID %d", first)
	}

	_, _ = io.WriteString(typed, "after\n") // the output shows a failure
	_ = typed.Close()

	lines.Scan()
	f.equal("the line after the start", lines.Text(), "after")

	lines.Scan() // until the session has ended
	f.do(lines.Err())
}

func (f *jailFixture) measured() {
	const (
		written = 4 << 20
		busy    = "dd if=/dev/urandom of=/written bs=65536 count=64; while :; do :; done"
	)

	f.jail("ka")
	f.do(f.d.Jails.Start(f.Context(), "ka", driver.Command{Argv: []string{"/bin/sh", "-c", busy}}))

	var usage map[string]driver.Usage
	var disk map[string]int64

	err := wait.Poll{Interval: 200 * time.Millisecond, Timeout: time.Minute}.Until(f.Context(), func() (bool, error) {
		var processErr, diskErr error
		usage, processErr = f.d.Meter.Processes(f.Context(), []string{"ka", "absent"})
		disk, diskErr = f.d.Meter.Disk(f.Context(), []string{f.dataset("ka"), f.dataset("absent")})

		counted := usage["ka"].CPUTime > 100*time.Millisecond && usage["ka"].Memory > 0
		if errors.Is(processErr, driver.ErrUnsupported) {
			counted = true
			processErr = nil
		}

		return counted && disk[f.dataset("ka")] >= written, errors.Join(processErr, diskErr)
	})
	if err != nil {
		f.Fatalf("%v: measured %+v and %v", err, usage, disk)
	}

	if len(disk) != 1 || disk[f.dataset("ka")] > written+written/4 {
		f.Errorf("after writing %d bytes, the disk usage is %v", written, disk)
	}

	f.equal("the memory of a missing jail", usage["absent"].Memory, int64(0))
}

func (f *jailFixture) narrowed() {
	if f.d.Narrow == nil {
		return
	}

	f.server(firstLink())
	f.publish(firstLink())
	f.do(f.d.Jails.SetLimits(f.Context(), "ka", driver.Limits{PIDs: 100}))

	narrow := f.d.Narrow(driver.Scope{
		Jail:     "ka",
		Link:     firstLink().Name,
		Datasets: []string{f.dataset("ka"), f.dataset("absent")},
	})

	jails, err := narrow.Jails(f.Context())
	f.do(err)
	f.equal("jails", jails, f.jails())

	limits, err := narrow.Limits(f.Context())
	f.do(err)
	f.equal("limits", limits, map[string]driver.Limits{"ka": {PIDs: 100}})

	datasets, err := narrow.Datasets(f.Context())
	f.do(err)
	f.equal("datasets", datasets, map[string]driver.Dataset{f.dataset("ka"): f.datasets()[f.dataset("ka")]})

	network, err := narrow.Network(f.Context())
	f.do(err)

	complete := f.net()
	link := firstLink()

	f.equal("the link", network.Links[link.Name] == complete.Links[link.Name], true)
	f.equal("its gateway", network.Bridges[link.Bridge][0].String(), link.Gateway.String())
	f.equal("its ports", network.Ports, complete.Ports)
}
