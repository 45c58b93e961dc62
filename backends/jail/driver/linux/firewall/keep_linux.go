package firewall

import (
	"context"
	"fmt"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

// Keep maintains the Firewall whose state is in dir, in the background, until stop is called. It is meant for a process
// that outlives the agent. It restores the table as soon as the table is deleted, and checks every second whether the
// forwarding settings still match the host's interfaces. It does not watch for edits of single rules, which the agent
// reports and repairs.
func Keep(ctx context.Context, dir string) (stop func(), err error) {
	monitor, err := nft.NewMonitor()
	if err != nil {
		return nil, fmt.Errorf("watch nftables: %w", err)
	}

	ctx, cancel := context.WithCancel(ctx)

	go New(dir).keep(ctx, monitor)

	return func() {
		cancel()

		_ = monitor.Close()
	}, nil
}

func (f *Firewall) keep(ctx context.Context, monitor nft.Monitor) {
	defer f.disconnect()

	for due := true; ctx.Err() == nil; {
		// The error is not logged here, because the agent runs into the same error and reports it.
		failed := due && f.Update(ctx, func(*Config) {}) != nil

		due = monitor.AwaitDeletion(TableName, time.Second) || failed || !f.forwardsAsSaved()
	}
}

func (f *Firewall) forwardsAsSaved() bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.read() != nil {
		return false
	}

	plan, err := planForwarding(f.saved)

	return err == nil && plan.isDone(f.saved)
}
