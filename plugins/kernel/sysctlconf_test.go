package kernel

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

// freebsdKernel answers like sysctl(8) for any key. make test-freebsd uses the real one.
type freebsdKernel struct {
	value   string
	tunable bool
}

func (k *freebsdKernel) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	switch flags := c.Argv[1]; {
	case flags == "-n":
		return []byte(k.value + "\n"), nil
	case flags == "-q":
		k.value = strings.TrimLeft(strings.Split(string(c.Stdin), `"`)[1], "0")
		return nil, nil
	case flags == "-NW" && k.tunable:
		return nil, nil
	default:
		return []byte(c.Argv[2] + "\n"), nil
	}
}

func TestSysctl_onFreeBSD(t *testing.T) {
	const tunableFile = "/boot/loader.conf.d/keel-kern.x.conf"

	tests := []struct {
		name, value, before, file, want, live string
		tunable, fails                        bool
	}{
		{name: "added", value: "2", before: "# mine\na.b=1", file: sysctlConf, want: "# mine\na.b=1\nkern.x=\"2\"\n", live: "2"},
		{name: "replaced", value: "2", before: "kern.x = 5\n#kern.x=6\n", file: sysctlConf, want: "kern.x=\"2\"\n#kern.x=6\n", live: "2"},
		{name: "only live", value: "2", before: "kern.x=2 # why\n", file: sysctlConf, want: "kern.x=2 # why\n", live: "2"},
		{name: "changed by the kernel", value: "02", before: "\n", file: sysctlConf, want: "\n", live: "1", fails: true},
		{name: "a quote", value: `a"b`, before: "\n", file: sysctlConf, want: "\n", live: "1", fails: true},
		{name: "a tunable", value: "2", tunable: true, file: tunableFile, want: "# Managed by Keel.\nkern.x=\"2\"\n", live: "1", fails: true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			files("etc/rc.subr", "", sysctlConf[1:], tt.before)(t, root)
			kernel := &freebsdKernel{value: "1", tunable: tt.tunable}

			_, err := Sysctl{}.Ensure(t.Context(), contract.Call(t, root, kernel, set("kern.x", tt.value)))
			if (err != nil) != tt.fails || errors.As(err, new(*handler.RebootRequiredError)) != tt.tunable {
				t.Errorf("got the error %v", err)
			}

			if stored, _ := os.ReadFile(root + tt.file); string(stored) != tt.want || kernel.value != tt.live {
				t.Errorf("the file has %q, and the kernel %q", stored, kernel.value)
			}
		})
	}
}

func TestKmod_refusesAFirewallWithoutRules(t *testing.T) {
	root := t.TempDir()
	files("etc/rc.subr", "")(t, root)

	kernel := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		return nil, &command.ExitError{Cmd: c, Code: 1}
	})

	_, err := Kmod{}.Ensure(t.Context(), contract.Call(t, root, kernel, map[string]string{"module": "ipfw_nat"}))
	if err == nil || !strings.Contains(err.Error(), "would block all traffic") {
		t.Errorf("got %v", err)
	}
}

func TestSysctl_writesNothingThatFreeBSDWouldExpand(t *testing.T) {
	for _, value := range []string{`a"b`, `a\b`, "$(a)", "a#b"} {
		root := t.TempDir()
		contract.Files("etc/rc.subr", "")(t, root)

		_, err := Sysctl{}.Ensure(t.Context(), contract.Call(t, root, &freebsdKernel{value: "1"}, set("kern.x", value)))
		if err == nil || !strings.Contains(err.Error(), "cannot hold") {
			t.Errorf("%s: got %v", value, err)
		}
	}
}

func TestSysctl_keepsLongerKeysAndAPrivateMode(t *testing.T) {
	root := t.TempDir()
	contract.Files("etc/rc.subr", "", sysctlConf, "kern.xy=hunter2\n")(t, root)

	if err := os.Chmod(root+sysctlConf, 0o600); err != nil {
		t.Fatal(err)
	}

	c := contract.Call(t, root, &freebsdKernel{value: "1"}, set("kern.x", "2"))
	if _, err := (Sysctl{}).Ensure(t.Context(), c); err != nil {
		t.Fatal(err)
	}

	info, text, err := c.Files.Load(sysctlConf, false, maxText)
	if err != nil || info.Mode() != 0o600 || string(text) != "kern.xy=hunter2\nkern.x=\"2\"\n" {
		t.Errorf("got %v, %q, %v", info.Mode(), text, err)
	}
}

func TestKmod_takesAnUnknownFirewallForOneWithoutRules(t *testing.T) {
	root := t.TempDir()
	contract.Files("etc/rc.subr", "")(t, root)

	kernel := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		if slices.Contains(c.Argv, "ipfw.ko") {
			return nil, context.DeadlineExceeded
		}

		return nil, &command.ExitError{Code: 1}
	})

	_, err := Kmod{}.Ensure(t.Context(), contract.Call(t, root, kernel, load("ng_ipfw")))
	if err == nil || !strings.Contains(err.Error(), "would block all traffic") {
		t.Errorf("got %v", err)
	}
}

func TestUndo_revertsTheRunningKernelOfFreeBSD(t *testing.T) {
	isLoaded := false

	modules := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
		if isLoaded = isLoaded || c.Argv[0] == "kldload"; !isLoaded {
			return nil, &command.ExitError{Code: 1}
		}

		return nil, nil
	})

	for want, tt := range map[string]struct {
		kernel command.Runner
		spec   handler.Spec
	}{
		"sysctl -q -i -f /": {&freebsdKernel{value: "1"}, handler.Spec{Handler: Sysctl{}, Params: set("kern.x", "2")}},
		"kldunload":         {modules, handler.Spec{Handler: Kmod{}, Params: load("nullfs")}},
	} {
		root := t.TempDir()
		contract.Files("etc/rc.subr", "")(t, root)

		records, _ := contract.Recorded(t, root, tt.kernel, tt.spec)
		if first := records[len(records)-1]; !strings.Contains(strings.Join(first.Command, " "), want) {
			t.Errorf("got %q, want %q", first.Command, want)
		}
	}
}
