package controlplane

import (
	"maps"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
)

// These limits bound the memory that one node's leases can use.
const (
	maxLeaseRequest  = 256 // bytes
	maxLeasesPerNode = 64
)

// leases tracks which node may create each backup repository. A lease is usually held for seconds, so leases are only
// kept in memory.
type leases struct {
	mu   sync.Mutex
	held map[string]lease // by repository
}

type lease struct {
	holder   string
	acquired time.Time
}

func (l *leases) acquire(repository, node string, now time.Time) (clusterapi.Lease, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	maps.DeleteFunc(l.held, func(_ string, old lease) bool {
		return now.Sub(old.acquired).Abs() >= clusterapi.LeaseDuration
	})

	current, isHeld := l.held[repository]
	if isHeld && current.holder != node {
		return clusterapi.Lease{Holder: current.holder}, nil
	}

	if !isHeld && l.countOf(node) >= maxLeasesPerNode {
		return clusterapi.Lease{}, jailapi.NoCapacity.Errorf(
			"node %s is already creating %d other repositories: try again later", node, maxLeasesPerNode)
	}

	if l.held == nil {
		l.held = map[string]lease{}
	}

	l.held[repository] = lease{holder: node, acquired: now}

	return clusterapi.Lease{Holder: node}, nil
}

func (l *leases) countOf(node string) (count int) {
	for _, held := range l.held {
		if held.holder == node {
			count++
		}
	}

	return count
}

func (l *leases) release(repository, node string) clusterapi.Lease {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.held[repository].holder == node {
		delete(l.held, repository)
	}

	return clusterapi.Lease{Holder: l.held[repository].holder}
}

func (s *server) acquireLease(r *request) (any, error) {
	var wanted clusterapi.LeaseRequest
	if err := r.decode(&wanted, maxLeaseRequest); err != nil {
		return nil, err
	}

	return r.leases.acquire(wanted.Repository, r.name, s.env.Now())
}

func releaseLease(r *request) (any, error) {
	var wanted clusterapi.LeaseRequest
	if err := r.decode(&wanted, maxLeaseRequest); err != nil {
		return nil, err
	}

	return r.leases.release(wanted.Repository, r.name), nil
}
