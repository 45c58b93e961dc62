// Package usage measures the CPU, memory and disk space that the jails of a host use. The jail manager describes each
// jail as a [Jail], and asks a [Meter] for the numbers that keel top and the metrics show.
package usage

import (
	"context"
	"errors"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	// cpuWindow is the time over which Measure averages the CPU usage.
	cpuWindow = time.Second

	// diskTimeout is how long Measure waits for the disk usage. After that, it reports the previous measurement.
	diskTimeout = 5 * time.Second

	// diskInterval is how long Latest reuses a measurement of the disk usage, because measuring may have to visit every
	// file.
	diskInterval = 5 * time.Minute
)

var errNoMeter = errors.New("a simulated host measures nothing")

// A Jail tells a [Meter] what to measure for one jail: its processes, its root and its volumes.
type Jail struct {
	Name     string
	HostName string
	Root     string   // the dataset of the root; empty if the jail's datasets are unknown
	Volumes  []string // the datasets of the volumes
}

// Options configure a [Meter]: the driver that measures, and the function that lists the jails.
type Options struct {
	Host  driver.Meter  // nil: nothing can be measured
	Jails func() []Jail // sorted by name
	Tasks *task.Group
	Now   func() time.Time
}

// A Meter measures the CPU, memory and disk space that jails use. It is safe for concurrent use.
type Meter struct {
	options *Options
	disk    *diskUsage
}

// NewMeter returns a Meter that has measured nothing yet.
func NewMeter(o Options) *Meter {
	return &Meter{options: &o, disk: &diskUsage{options: &o, lock: task.NewLock()}}
}

// Latest returns the usage of all jails without waiting, sorted by name. Cores is set only if the driver reports it
// directly. The disk usage is the last known value, and is measured again in the background if it is older than
// diskInterval.
func (m *Meter) Latest(ctx context.Context) []jailapi.Usage {
	m.disk.measure(diskInterval)

	processes, err := m.processUsage(ctx)

	return m.describeUsage(processes, err)
}

// Measure is like Latest, but samples the CPU usage and measures the disk usage again. It takes a second or more.
func (m *Meter) Measure(ctx context.Context) []jailapi.Usage {
	inProgress := m.disk.measure(0)

	processes, err := m.processRates(ctx)

	ctx, cancel := context.WithTimeout(ctx, diskTimeout)
	defer cancel()

	for _, done := range inProgress {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}

	return m.describeUsage(processes, err)
}

// processUsage returns the CPU time and memory of all jails, keyed by Jail.HostName.
func (m *Meter) processUsage(ctx context.Context) (map[string]driver.Usage, error) {
	if m.options.Host == nil {
		return nil, errNoMeter
	}

	var names []string
	for _, jail := range m.options.Jails() {
		names = append(names, jail.HostName)
	}

	return m.options.Host.Processes(ctx, names)
}

// processRates is like processUsage, but also sets Cores. Unless the driver reports Cores, it is calculated from two
// samples of the CPU time that are cpuWindow apart.
func (m *Meter) processRates(ctx context.Context) (map[string]driver.Usage, error) {
	began := m.options.Now()

	first, err := m.processUsage(ctx)
	if err != nil {
		return nil, err
	}

	if err := wait.Sleep(ctx, cpuWindow); err != nil {
		return nil, err
	}

	elapsed := max(m.options.Now().Sub(began), cpuWindow)

	second, err := m.processUsage(ctx)
	for name, usage := range second {
		if usage.Cores == nil {
			spent := max(0, usage.CPUTime-first[name].CPUTime)
			usage.Cores = new(spent.Seconds() / elapsed.Seconds())
			second[name] = usage
		}
	}

	return second, err
}

func (m *Meter) describeUsage(processes map[string]driver.Usage, processErr error) []jailapi.Usage {
	all := []jailapi.Usage{}
	for _, jail := range m.options.Jails() {
		disk, diskErr := m.disk.last(jail.Name)
		usage := jailapi.Usage{Name: jail.Name, Error: report.OneLine(errors.Join(processErr, diskErr))}

		if measured, known := processes[jail.HostName]; known {
			usage.Cores = measured.Cores
			usage.CPUSeconds = new(measured.CPUTime.Seconds())
			usage.MemoryBytes = &measured.Memory
		}

		if jail.Root != "" {
			usage.RootBytes = sumOf(disk, jail.Root)
			usage.VolumeBytes = sumOf(disk, jail.Volumes...)
		}

		all = append(all, usage)
	}

	return all
}

// sumOf returns the bytes that the datasets use together, or nil if one of them has not been measured.
func sumOf(used map[string]int64, datasets ...string) *int64 {
	var sum int64
	for _, name := range datasets {
		bytes, known := used[name]
		if !known {
			return nil
		}

		sum += bytes
	}

	return &sum
}
