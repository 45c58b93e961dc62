package machine

import (
	"fmt"
	"testing"
)

func TestSwitch(t *testing.T) {
	sw := NewSwitch(t, "192.0.2.254/24")
	var hosts [3]*Host
	for i := range hosts {
		hosts[i] = Boot(t, Options{Root: "node-root"}) // has busybox
		sw.Attach(t, hosts[i], fmt.Sprintf("192.0.2.%d/24", i+1))
	}
	expect := func(when string, from *Host, to string, want bool) {
		t.Helper()
		attempts := 1
		if want {
			attempts = 20 // ARP may have to recover
		}
		var err error
		for range attempts {
			if _, err = from.exec(t.Context(), "busybox", "ping", "-c1", "-W1", to); err == nil {
				break
			}
		}
		if (err == nil) != want {
			t.Errorf("%s: ping %s: %v, want reachable = %t", when, to, err, want)
		}
	}
	expect("initially", hosts[0], "192.0.2.2", true)

	sw.Cut(t, hosts[1])
	expect("cut", hosts[0], "192.0.2.2", false)
	expect("cut", hosts[1], "192.0.2.254", false)
	expect("cut", hosts[0], "192.0.2.3", true)
	sw.Heal(t, hosts[1])
	expect("healed", hosts[0], "192.0.2.2", true)

	hosts[1].Off()
	expect("powered off", hosts[0], "192.0.2.2", false)
	if err := hosts[1].Reboot(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect("rebooted", hosts[0], "192.0.2.2", true)
}
