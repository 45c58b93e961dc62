package command

import (
	"bytes"
	"context"
	"fmt"
	"sync"
)

// Cache is a Runner that caches the output of queries, which are commands that change nothing. Any other command clears
// the cache, so results are never older than the last change. Identical concurrent queries run once, and errors are not
// cached. It is safe for concurrent use.
type Cache struct {
	next Runner

	mu      sync.Mutex
	entries map[string]*cacheEntry // by query
}

// A cacheEntry is the output of one query, once known.
type cacheEntry struct {
	lock  chan struct{} // semaphore that guards the other fields
	known bool
	out   []byte
}

// NewCache returns an empty cache in front of r.
func NewCache(r Runner) *Cache {
	return &Cache{next: r, entries: map[string]*cacheEntry{}}
}

// Forget drops all results, including those of queries in flight. Call it after a change
// that bypassed the cache.
func (cache *Cache) Forget() {
	cache.mu.Lock()
	defer cache.mu.Unlock()
	cache.entries = map[string]*cacheEntry{}
}

// Run serves a query from the cache if possible. Any other command clears the cache, even
// if it fails. The cache key is the arguments, environment and input.
func (cache *Cache) Run(ctx context.Context, c Cmd) ([]byte, error) {
	if !c.Query {
		cache.Forget()
		defer cache.Forget()
		return cache.next.Run(ctx, c)
	}

	entry := cache.entryFor(c)

	select {
	case entry.lock <- struct{}{}:
		defer func() { <-entry.lock }()
	case <-ctx.Done():
	}

	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("run %s: %w", c, err)
	}

	if !entry.known {
		out, err := cache.next.Run(ctx, c)
		if err != nil {
			return out, err
		}

		entry.out = out
		entry.known = true
	}

	return bytes.Clone(entry.out), nil
}

// entryFor returns the entry of a query, and adds it if it is missing.
func (cache *Cache) entryFor(c Cmd) *cacheEntry {
	key := fmt.Sprintf("%q %q %q", c.Argv, c.Env, c.Stdin)

	cache.mu.Lock()
	defer cache.mu.Unlock()

	entry := cache.entries[key]
	if entry == nil {
		entry = &cacheEntry{lock: make(chan struct{}, 1)}
		cache.entries[key] = entry
	}

	return entry
}
