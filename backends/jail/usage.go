package jail

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

const (
	// cpuWindow is the time over which MeasureUsage averages the use of the CPU.
	cpuWindow = time.Second

	// diskPatience is how long MeasureUsage waits for the disk usage, before it takes the previous one.
	diskPatience = 5 * time.Second

	// diskInterval is how long Usage keeps the disk usage, which may need a walk through every file.
	diskInterval = 5 * time.Minute
)

var errNoMeter = errors.New("a simulated host measures nothing")

// Usage returns what the jails consume, sorted by name, without Cores. It does not wait for the disk
// usage: that is the last one known, and is measured again in the background if it is old.
func (m *Manager) Usage(ctx context.Context) []jailapi.Usage {
	m.disk.measure(diskInterval)

	processes, err := m.processUsage(ctx)

	return m.describeUsage(processes, err)
}

// MeasureUsage is like Usage, but takes a second or more to find current values.
func (m *Manager) MeasureUsage(ctx context.Context) []jailapi.Usage {
	diskMeasured := m.disk.measure(0)

	processes, err := m.processRates(ctx)

	ctx, cancel := context.WithTimeout(ctx, diskPatience)
	defer cancel()

	select {
	case <-diskMeasured:
	case <-ctx.Done():
	}

	return m.describeUsage(processes, err)
}

// processUsage returns the usage of all jails, by their names on the host.
func (m *Manager) processUsage(ctx context.Context) (map[string]driver.Usage, error) {
	if m.options.Driver.Meter == nil {
		return nil, errNoMeter
	}

	var names []string
	for _, s := range m.registry.all() {
		names = append(names, HostName(s.status.Name))
	}

	return m.options.Driver.Meter.Processes(ctx, names)
}

// processRates is processUsage with Cores.
func (m *Manager) processRates(ctx context.Context) (map[string]driver.Usage, error) {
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

func (m *Manager) describeUsage(processes map[string]driver.Usage, processErr error) []jailapi.Usage {
	disk, diskErr := m.disk.last()

	all := []jailapi.Usage{}
	for _, s := range m.registry.all() {
		usage := jailapi.Usage{Name: s.status.Name, Error: report.OneLine(errors.Join(processErr, diskErr))}

		if measured, known := processes[HostName(usage.Name)]; known {
			usage.Cores = measured.Cores
			usage.CPUSeconds = new(measured.CPUTime.Seconds())
			usage.MemoryBytes = &measured.Memory
		}

		if s.readErr == nil {
			usage.RootBytes = sumOf(disk, rootDataset(m.options.Pool, s.record.rootName()))
			usage.VolumeBytes = sumOf(disk, s.record.volumeDatasets(m.options.Pool)...)
		}

		all = append(all, usage)
	}

	return all
}

// sumOf returns nil if one of the datasets has not been measured.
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

func (r Record) volumeDatasets(pool string) (names []string) {
	for _, volume := range r.managedVolumes() {
		names = append(names, volumeDataset(pool, volume))
	}

	return names
}

// diskUsage has the last measurement of the roots and volumes, and makes one at a time.
type diskUsage struct {
	options  *Options
	tasks    *tasks
	registry *registry

	mu       sync.Mutex
	used     map[string]int64 // by dataset; never changed
	err      error
	measured time.Time
	running  chan struct{} // closed at the end of the measurement in progress; nil: none
}

func (d *diskUsage) last() (map[string]int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.used, d.err
}

// measure begins a measurement, unless one is in progress or younger than maxAge. The channel is
// closed when there is nothing to wait for.
func (d *diskUsage) measure(maxAge time.Duration) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.running != nil {
		return d.running
	}

	done := make(chan struct{})

	due := d.options.Driver.Meter != nil && d.options.Now().Sub(d.measured).Abs() >= maxAge
	if due && d.tasks.tryStart(d.run) {
		d.running = done
	} else {
		close(done)
	}

	return done
}

func (d *diskUsage) run(ctx context.Context) {
	var datasets []string
	for _, record := range d.registry.records() {
		datasets = append(datasets, rootDataset(d.options.Pool, record.rootName()))
		datasets = append(datasets, record.volumeDatasets(d.options.Pool)...)
	}

	used, err := d.options.Driver.Meter.Disk(ctx, datasets)

	d.mu.Lock()
	defer d.mu.Unlock()

	d.used = used
	d.err = err
	d.measured = d.options.Now()

	close(d.running)
	d.running = nil
}
