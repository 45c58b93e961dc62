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

func (b *jailFixture) privatePort() {
	neighbour := b.h.Traffic.Neighbour(b.T)
	gateway := firstLink().Gateway.Addr().String()
	neighbour(b.h.Traffic.RouteToHost(gateway))

	b.server(firstLink())
	b.server(secondLink())

	b.do(b.d.Network.Publish(b.Context(), firstLink(), []apijail.Port{
		{ContainerPort: 80, HostPort: publishedPort, HostIP: gateway},
		{ContainerPort: 80, HostPort: publishedPort + 1},
	}))

	b.reaches("the host", fromHost, gateway, publishedPort, "ka")
	b.reaches("another jail", b.fromJail("kb"), gateway, publishedPort, "ka")
	b.reaches("a neighbour", fetcherOf(neighbour), HostAddress, publishedPort+1, "ka")
	b.cannotReach("a neighbour with a route", fetcherOf(neighbour), gateway, publishedPort)
}

func (b *jailFixture) sharedFile() {
	source := b.TempDir() + "/shared-file"
	b.do(os.WriteFile(source, []byte("first"), 0o644))

	for _, name := range []string{"ka", "kb"} {
		b.do(b.d.Datasets.Clone(b.Context(), b.h.Image, b.dataset(name), 0))

		b.do(b.d.Jails.Create(b.Context(), driver.Config{
			Name:     name,
			Hostname: name,
			Root:     b.path(name),
			Files:    []driver.File{{Path: "/etc/hosts", Source: source}},
		}))

		b.start(name)
		b.equal("the file in "+name, b.script(name, "echo changed >/etc/hosts; cat /etc/hosts"), "first")
	}

	b.do(b.d.Jails.Destroy(b.Context(), "ka"))
	b.do(os.WriteFile(source, []byte("the second"), 0o644))
	b.equal("the file after a change", b.script("kb", "cat /etc/hosts"), "the second")
}

func (b *jailFixture) execApart() {
	b.jail("ka")
	first := b.start("ka")

	input, typed := io.Pipe()
	printed, output := io.Pipe()
	session := driver.Command{Argv: []string{"/bin/sh", "-c", "echo before; read word; echo $word"}, Apart: true}

	go func() {
		_, err := b.d.Jails.Exec(b.Context(), "ka", session, command.Streams{In: input, Out: output, Err: io.Discard})
		_ = output.CloseWithError(err)
		_ = input.Close()
	}()

	lines := bufio.NewScanner(printed)
	lines.Scan()
	b.equal("the first line", lines.Text(), "before")

	if second := b.start("ka"); second == first {
		b.Errorf("the command still has PID %d", first)
	}

	_, _ = io.WriteString(typed, "after\n") // the output shows a failure
	_ = typed.Close()

	lines.Scan()
	b.equal("the line after the start", lines.Text(), "after")

	lines.Scan() // until the session has ended
	b.do(lines.Err())
}

func (b *jailFixture) measured() {
	const (
		written = 4 << 20
		busy    = "dd if=/dev/urandom of=/written bs=65536 count=64; while :; do :; done"
	)

	b.jail("ka")
	b.do(b.d.Jails.Start(b.Context(), "ka", driver.Command{Argv: []string{"/bin/sh", "-c", busy}}))

	var usage map[string]driver.Usage
	var disk map[string]int64

	err := wait.Poll{Interval: 200 * time.Millisecond, Timeout: time.Minute}.Until(b.Context(), func() (bool, error) {
		var processErr, diskErr error
		usage, processErr = b.d.Meter.Processes(b.Context(), []string{"ka", "absent"})
		disk, diskErr = b.d.Meter.Disk(b.Context(), []string{b.dataset("ka"), b.dataset("absent")})

		counted := usage["ka"].CPUTime > 100*time.Millisecond && usage["ka"].Memory > 0
		if errors.Is(processErr, driver.ErrUnsupported) {
			counted = true
			processErr = nil
		}

		return counted && disk[b.dataset("ka")] >= written, errors.Join(processErr, diskErr)
	})
	if err != nil {
		b.Fatalf("%v: measured %+v and %v", err, usage, disk)
	}

	if len(disk) != 1 || disk[b.dataset("ka")] > written+written/4 {
		b.Errorf("after writing %d bytes, the disk usage is %v", written, disk)
	}

	b.equal("the memory of a missing jail", usage["absent"].Memory, int64(0))
}

func (b *jailFixture) narrowed() {
	if b.d.Narrow == nil {
		return
	}

	b.server(firstLink())
	b.publish(firstLink())
	b.do(b.d.Jails.SetLimits(b.Context(), "ka", driver.Limits{PIDs: 100}))

	narrow := b.d.Narrow(driver.Scope{
		Jail:     "ka",
		Link:     firstLink().Name,
		Datasets: []string{b.dataset("ka"), b.dataset("absent")},
	})

	jails, err := narrow.Jails(b.Context())
	b.do(err)
	b.equal("jails", jails, b.jails())

	limits, err := narrow.Limits(b.Context())
	b.do(err)
	b.equal("limits", limits, map[string]driver.Limits{"ka": {PIDs: 100}})

	datasets, err := narrow.Datasets(b.Context())
	b.do(err)
	b.equal("datasets", datasets, map[string]driver.Dataset{b.dataset("ka"): b.datasets()[b.dataset("ka")]})

	network, err := narrow.Network(b.Context())
	b.do(err)

	complete := b.net()
	link := firstLink()

	b.equal("the link", network.Links[link.Name] == complete.Links[link.Name], true)
	b.equal("its gateway", network.Bridges[link.Bridge][0].String(), link.Gateway.String())
	b.equal("its ports", network.Ports, complete.Ports)
}
