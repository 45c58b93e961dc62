package usage

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/jail/internal/task"
)

// headStart is the longest that the measurement of one jail delays the start of the next measurement.
const headStart = time.Second

// diskUsage measures the disk space that each jail's root and volumes use. Each jail is measured in its own task, so a
// huge directory tree delays the measurement of the other jails only briefly; see headStart.
type diskUsage struct {
	options *Options
	lock    task.Lock

	mu     sync.Mutex
	byJail map[string]*measurement
}

// A measurement is the latest disk usage of one jail. It is guarded by diskUsage.mu.
type measurement struct {
	used    map[string]int64 // bytes by dataset; the map is never modified
	err     error
	ended   time.Time
	running chan struct{} // closed when the measurement in progress ends; nil if there is none
}

func (d *diskUsage) last(jail string) (map[string]int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	m := cmp.Or(d.byJail[jail], &measurement{})

	return m.used, m.err
}

// measure starts a new measurement in the background for each jail whose last one is older than maxAge. For every
// measurement in progress, it returns a channel that is closed when that measurement ends.
func (d *diskUsage) measure(maxAge time.Duration) (inProgress []<-chan struct{}) {
	if d.options.Host == nil {
		return nil
	}

	jails := d.options.Jails()

	d.mu.Lock()
	defer d.mu.Unlock()

	previous := d.byJail
	d.byJail = map[string]*measurement{}

	for _, jail := range jails {
		m := cmp.Or(previous[jail.Name], &measurement{})
		d.byJail[jail.Name] = m

		isDue := jail.Root != "" && m.running == nil && d.options.Now().Sub(m.ended).Abs() >= maxAge
		if isDue && d.options.Tasks.TryStart(func(ctx context.Context) { d.update(ctx, jail, m) }) {
			m.running = make(chan struct{})
		}

		if m.running != nil {
			inProgress = append(inProgress, m.running)
		}
	}

	return inProgress
}

func (d *diskUsage) update(ctx context.Context, jail Jail, m *measurement) {
	used, err := d.walk(ctx, jail)

	d.mu.Lock()
	defer d.mu.Unlock()

	close(m.running)
	*m = measurement{used: used, err: err, ended: d.options.Now()}
}

func (d *diskUsage) walk(ctx context.Context, jail Jail) (map[string]int64, error) {
	if err := d.lock.Acquire(ctx); err != nil {
		return nil, err
	}

	exclusive, release := context.WithTimeout(ctx, headStart)
	defer release()

	context.AfterFunc(exclusive, d.lock.Release)

	return d.options.Host.Disk(ctx, append([]string{jail.Root}, jail.Volumes...))
}
