package firewall

import (
	"context"
	"fmt"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

// Keep looks after the Firewall in a directory until stop is called, for a process that outlives the agent. It
// restores the table as soon as that is deleted, and follows the host's interfaces every second. Edits of single
// rules are left for the agent to report and repair.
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
		// The agent meets the same error, and reports it.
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
