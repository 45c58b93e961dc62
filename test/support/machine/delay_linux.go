package machine

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Delay gives a host's link a round-trip time, until t ends or the host is cut or healed. The Switch must not be a
// router. The frames pass through this process, because the kernels of many CI machines lack netem.
func (s *Switch) Delay(t testing.TB, h *Host, roundTrip time.Duration) {
	t.Helper()

	bridge := fmt.Sprint("slow", h.port.index)
	s.IP(t, "link add "+bridge+" up type bridge")

	var lines sync.WaitGroup
	t.Cleanup(lines.Wait)

	near := s.openTap(t, bridge+"near", "br0")
	far := s.openTap(t, bridge+"far", bridge)

	lines.Go(func() { delayFrames(near, far, roundTrip/2) })
	lines.Go(func() { delayFrames(far, near, roundTrip/2) })

	h.port.bridge = bridge
	s.IP(t, h.port.connection()...)
}

// framesInFlight is enough for the largest TCP window, so that a delayed link drops nothing.
const framesInFlight = 16 << 10

// openTap creates a TAP interface on one of the switch's bridges, for the duration of t.
func (s *Switch) openTap(t testing.TB, name, bridge string) *os.File {
	t.Helper()

	request, err := unix.NewIfreq(name)
	if err != nil {
		t.Fatal(err)
	}

	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)

	fd, err := inNetwork(s.pid, func() (int, error) {
		return unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	})
	if err == nil {
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}

	if err != nil {
		t.Fatalf("create %s: %v", name, err)
	}

	tap := os.NewFile(uintptr(fd), name)
	t.Cleanup(func() { _ = tap.Close() })

	s.IP(t, fmt.Sprintf("link set %s master %s txqueuelen %d up", name, bridge, framesInFlight))

	return tap
}

// delayFrames copies each frame after a delay, until the source is closed.
func delayFrames(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}

	queue := make(chan frame, framesInFlight)

	go func() {
		defer close(queue)

		buffer := make([]byte, 1<<16)
		for size, err := from.Read(buffer); err == nil; size, err = from.Read(buffer) {
			queue <- frame{data: slices.Clone(buffer[:size]), due: time.Now().Add(delay)}
		}
	}()

	for f := range queue {
		<-time.After(time.Until(f.due))

		_, _ = to.Write(f.data) // a network may lose a frame
	}
}
