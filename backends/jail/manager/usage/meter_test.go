package usage

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
)

// fakeHost never finishes the dataset huge, and cannot read the dataset broken.
type fakeHost struct{}

func (fakeHost) Processes(context.Context, []string) (map[string]driver.Usage, error) {
	return nil, nil
}

func (fakeHost) Disk(ctx context.Context, datasets []string) (map[string]int64, error) {
	switch datasets[0] {
	case "huge":
		<-ctx.Done()
		return nil, ctx.Err()
	case "broken":
		return nil, errors.New("unreadable")
	default:
		return map[string]int64{datasets[0]: 7}, nil
	}
}

func TestMeasure_oneJailAffectsNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks := task.NewGroup()
		go tasks.Run(t.Context())
		synctest.Wait()

		jails := []Jail{{Name: "a", Root: "huge"}}
		meter := NewMeter(Options{Host: fakeHost{}, Jails: func() []Jail { return jails }, Tasks: tasks, Now: time.Now})

		meter.Latest(t.Context())
		synctest.Wait()

		jails = append(jails, Jail{Name: "b", Root: "broken"}, Jail{Name: "c", Root: "small"})
		got := meter.Measure(t.Context())

		if got[0].RootBytes != nil || got[1].RootBytes != nil || got[1].Error != "unreadable" {
			t.Errorf("an unknown size is reported as %+v", got[:2])
		}

		if got[2].RootBytes == nil || got[2].Error != "" {
			t.Errorf("their neighbour has %+v", got[2])
		}
	})
}
