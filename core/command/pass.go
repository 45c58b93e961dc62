package command

import (
	"bytes"
	"context"
	"fmt"
	"sync"
)

// Cache caches the answers to queries until another command runs. So nothing acts on an
// observation older than the last change, and asking for a whole listing repeatedly is
// cheap. Concurrent equal queries run once. Errors are not cached. A Pass is safe for
// concurrent use.
type Cache struct {
	next Runner

	mu      sync.Mutex
	answers map[string]*answer // by query
}

// An answer is the output of one query, once known.
type answer struct {
	turn  chan struct{} // has an element while a caller uses the other fields
	known bool
	out   []byte
}

// NewCache returns an empty Pass.
func NewCache(r Runner) *Cache { return &Cache{next: r, answers: map[string]*answer{}} }

// Forget drops all answers, also those of running queries. Call it after changes that
// were not made through this Pass.
func (p *Cache) Forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answers = map[string]*answer{}
}

// Run answers a query from the cache if possible. Any other command clears the cache,
// even if it fails. Queries are equal if arguments, environment and input are.
func (p *Cache) Run(ctx context.Context, c Cmd) ([]byte, error) {
	if !c.Query {
		p.Forget()
		defer p.Forget()
		return p.next.Run(ctx, c)
	}
	key := fmt.Sprintf("%q %q %q", c.Argv, c.Env, c.Stdin)
	p.mu.Lock()
	a := p.answers[key]
	if a == nil {
		a = &answer{turn: make(chan struct{}, 1)}
		p.answers[key] = a
	}
	p.mu.Unlock()
	select {
	case a.turn <- struct{}{}:
		defer func() { <-a.turn }()
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("run %s: %w", c, err)
	}
	if !a.known {
		out, err := p.next.Run(ctx, c)
		if err != nil {
			return out, err
		}
		a.out, a.known = out, true
	}
	return bytes.Clone(a.out), nil
}
