package usage

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/jail/internal/task"
)

// headStart is how long the measurement of one jail keeps the next from beginning.
const headStart = time.Second

// diskUsage measures the root and the volumes of each jail on their own, so that a huge tree delays no other.
type diskUsage struct {
	options *Options
	lock    task.Lock

	mu     sync.Mutex
	byJail map[string]*measurement
}

// A measurement is the last one of a jail. diskUsage.mu guards it.
type measurement struct {
	used    map[string]int64 // by dataset; never changed
	err     error
	ended   time.Time
	running chan struct{} // closed at the end of the next one; nil: that has not begun
}

func (d *diskUsage) last(jail string) (map[string]int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	m := cmp.Or(d.byJail[jail], &measurement{})

	return m.used, m.err
}

// measure repeats the measurements that are older than maxAge. It returns the ends of all that are in progress.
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
