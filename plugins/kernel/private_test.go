package kernel

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/test/support/contract"
)

func TestHandlers_keepSensitiveValuesPrivate(t *testing.T) {
	const (
		live   = "proc/sys/kern/x"
		stored = "/etc/sysctl.d/99-keel-kern.x.conf"
		rc     = "etc/rc.subr"
		old    = "kern.x=hunter1\n"
	)

	linux := func(root string) command.Runner { return fake{root} }
	freebsd := func(string) command.Runner { return &freebsdKernel{value: "hunter1"} }
	tunable := func(string) command.Runner { return &freebsdKernel{value: "hunter1", tunable: true} }
	stubborn := func(string) command.Runner {
		return command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
			return []byte("kern.x = hunter1\n"), nil
		})
	}
	secret := set("kern.x", "hunter2")

	for _, tt := range []struct {
		name    string
		handler handler.Handler
		params  map[string]string
		kernel  func(root string) command.Runner
		files   []string
		written string
	}{
		{"live", Sysctl{}, secret, linux, []string{release, "6.1", live, "hunter1"}, stored},
		{"not booted", Sysctl{}, secret, linux, nil, stored},
		{"overridden", Sysctl{}, secret, linux, []string{lastSysctl, old}, ""},
		{"not accepted", Sysctl{}, secret, stubborn, []string{release, "6.1"}, ""},
		{"several", Sysctl{}, map[string]string{"values": "kern.x=hunter2\nkern.y=1"}, stubborn, []string{release, "6.1"}, ""},
		{"FreeBSD, new", Sysctl{}, secret, freebsd, []string{rc, ""}, sysctlConf},
		{"FreeBSD, public before", Sysctl{}, secret, freebsd, []string{rc, "", sysctlConf, old}, sysctlConf},
		{"tunable", Sysctl{}, secret, tunable, []string{rc, ""}, "/boot/loader.conf.d/keel-kern.x.conf"},
		{"tunable, overridden", Sysctl{}, secret, tunable, []string{rc, "", lastLoaderConf, old}, ""},
		{"module", Kmod{}, load("dummy", "parameters", "key=hunter2"), linux, nil, "/etc/modprobe.d/keel-dummy.conf"},
	} {
		for _, sensitive := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, sensitive=%t", tt.name, sensitive), func(t *testing.T) {
				root := t.TempDir()
				contract.Files(tt.files...)(t, root)

				kernel := tt.kernel(root)
				run := command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
					if strings.Contains(fmt.Sprint(c.Argv), "hunter") {
						t.Errorf("every user can see %q", c.Argv)
					}

					return kernel.Run(ctx, c)
				})

				spec := handler.Spec{Handler: tt.handler, Params: tt.params, Sensitive: sensitive}
				result := drift.Ensure(t.Context(), contract.Machine(t, root, run).Target(spec), drift.Options{})

				if shown := fmt.Sprint(result.Before, result.Err); strings.Contains(shown, "hunter") == sensitive {
					t.Errorf("got %s", shown)
				}
				if tt.written == "" {
					return
				}

				info, err := os.Stat(root + tt.written)
				if err != nil {
					t.Fatal(err, result.Err)
				}
				if (info.Mode() == 0o600) != sensitive {
					t.Errorf("the mode is %s", info.Mode())
				}
			})
		}
	}
}
