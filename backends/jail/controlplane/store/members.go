package store

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/tlspu/keel/api/clusterapi"
)

// Members implements [Store]. The list comes from etcd, and not from the settings, so it includes a member that was
// added but never started. Such a member counts towards the quorum.
func (s etcdStore) Members(ctx context.Context) ([]clusterapi.Member, error) {
	list, err := s.client.MemberList(ctx)
	if err != nil {
		return nil, unavailable(err)
	}

	members := make([]clusterapi.Member, len(list.Members))

	var probes sync.WaitGroup
	for i, listed := range list.Members {
		probes.Go(func() { members[i] = s.probe(ctx, listed) })
	}

	probes.Wait()
	slices.SortFunc(members, func(a, b clusterapi.Member) int { return cmp.Compare(a.Address, b.Address) })

	return members, nil
}

func (s etcdStore) probe(ctx context.Context, listed *etcdserverpb.Member) clusterapi.Member {
	member := clusterapi.Member{Kind: clusterapi.EtcdMember, Status: clusterapi.Down}

	if len(listed.ClientURLs) == 0 {
		member.Address = hostOf(listed.PeerURLs[0])
		member.Message = "the member was added, but has never started"

		return member
	}

	// A member may also advertise URLs that only work on its own host, so prefer one from the settings.
	isConfigured := func(endpoint string) bool { return slices.Contains(s.client.Endpoints(), endpoint) }
	endpoint := listed.ClientURLs[max(0, slices.IndexFunc(listed.ClientURLs, isConfigured))]
	member.Address = hostOf(endpoint)

	var err error

	member.Expires, err = s.expiryOf(ctx, member.Address)
	if err == nil {
		member.Status, err = s.statusOf(ctx, endpoint)
	}

	if err != nil {
		member.Message = err.Error()
	}

	return member
}

func (s etcdStore) statusOf(ctx context.Context, endpoint string) (string, error) {
	status, err := s.client.Status(ctx, endpoint)

	switch {
	case err != nil:
		return clusterapi.Down, err
	case len(status.Errors) > 0: // such as a missing leader, or a full database
		return clusterapi.Down, errors.New(strings.Join(status.Errors, "; "))
	case status.Leader == status.Header.MemberId:
		return clusterapi.Leader, nil
	default:
		return clusterapi.Follower, nil
	}
}

// expiryOf returns when the first certificate in the chain of the server at address expires, or zero without TLS.
func (s etcdStore) expiryOf(ctx context.Context, address string) (first time.Time, err error) {
	if s.tls == nil {
		return first, nil
	}

	conn, err := (&tls.Dialer{Config: s.tls}).DialContext(ctx, "tcp", address)
	if err != nil {
		return first, err
	}
	defer conn.Close() //nolint:errcheck // nothing was written

	for _, certificate := range conn.(*tls.Conn).ConnectionState().VerifiedChains[0] {
		if first.IsZero() || certificate.NotAfter.Before(first) {
			first = certificate.NotAfter
		}
	}

	return first, nil
}

func hostOf(endpoint string) string {
	parsed, err := url.Parse(endpoint)
	if err != nil {
		return endpoint
	}

	return parsed.Host
}
