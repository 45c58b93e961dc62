package manager_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// BenchmarkManager_pass measures a pass that changes nothing, with 5 ms for each command of
// the FreeBSD driver.
func BenchmarkManager_pass(b *testing.B) {
	for _, jails := range []int{10, 100, 1000} {
		b.Run(fmt.Sprint(jails), func(b *testing.B) {
			now := time.Unix(1_800_000_000, 0)
			m := memory.New(b.TempDir(), func() time.Time { return now })
			files, err := host.OpenTree(b.TempDir())
			if err != nil {
				b.Fatal(err)
			}
			defer func() { _ = files.Close() }()
			k, err := manager.NewManager(b.Context(), manager.Options{
				Driver: m.Driver(), Store: manager.NewStore(files), Pool: pool, Now: func() time.Time { return now },
				Done: func(r drift.Result) {
					if r.Err != nil {
						b.Error(r.Err)
					}
				},
			})
			if err == nil {
				err = m.AddImage(b.Context(), pool+"/keel/"+image)
			}
			for i := 0; i < jails && err == nil; i++ {
				err = k.Record(b.Context(), spec(fmt.Sprintf("j%d", i), func(s *apijail.Spec) {
					s.Network.Address = fmt.Sprintf("10.0.%d.%d/16", i/250, i%250+2)
				}))
			}
			if err != nil {
				b.Fatal(err)
			}
			k.Pass(b.Context())
			commands := 0
			m.InjectFaults(func(op, _ string) memory.Fault {
				n := 1
				if op == "list jails" { // by jls and ps
					n = 2
				}
				if !strings.HasPrefix(op, "list ") {
					b.Errorf("the pass does %q", op)
				}
				commands += n
				return memory.Fault{Delay: time.Duration(n) * 5 * time.Millisecond}
			})
			passes := 0
			for b.Loop() {
				now = now.Add(5 * time.Second)
				k.Pass(b.Context())
				passes++
			}
			b.ReportMetric(float64(commands)/float64(passes), "commands/op")
		})
	}
}
