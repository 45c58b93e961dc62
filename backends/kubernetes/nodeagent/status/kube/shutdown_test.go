package kube

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestRun_takesAShutdownForNoFailure(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var log strings.Builder

	store := new(Store)
	store.opts.Log = slog.New(slog.NewTextHandler(&log, nil))

	store.run(ctx, func(ctx context.Context) (time.Duration, error) {
		cancel()
		return 0, ctx.Err()
	})

	if log.Len() > 0 {
		t.Errorf("it has logged: %s", &log)
	}
}
