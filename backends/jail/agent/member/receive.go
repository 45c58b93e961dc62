package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/clusterclient"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/wait"
)

const (
	// connectTimeout is how long the target of a move keeps trying to connect. The source may learn of the move later
	// than the target.
	connectTimeout = 20 * time.Second

	// stallTimeout is how long a connected source may send nothing before the transfer fails.
	stallTimeout = 2 * time.Minute
)

// receive downloads the volumes that are being moved to this node from their current node, all in
// parallel.
func (t *transfers) receive(task *transferTask, transfer clusterapi.Transfer) error {
	// The downloads must overlap, because the jails are stopped only once for the last changes of
	// all volumes.
	for _, follower := range transfer.Jails {
		if err := t.Manager.CheckArrival(follower); err != nil {
			return err
		}
	}

	ctx, fail := context.WithCancelCause(task.ctx)
	defer fail(nil)

	behind := len(transfer.Volumes)

	var streams sync.WaitGroup
	for _, volume := range transfer.Volumes {
		caughtUp := sync.OnceFunc(func() {
			t.update(func() {
				behind--
				task.state.CaughtUp = behind == 0
			})

			t.changed()
		})

		connect := func(ctx context.Context) (io.ReadCloser, error) {
			return t.connect(ctx, task, transfer.Peer, volume)
		}

		streams.Go(func() {
			if err := t.Manager.Volumes.Moves.Receive(ctx, task.move, volume, connect, caughtUp); err != nil {
				fail(fmt.Errorf("receive volume %s: %w", volume, err))
				return
			}

			caughtUp()
		})
	}

	streams.Wait()

	return context.Cause(ctx)
}

// connect requests the data of one volume from the source. It retries for up to connectTimeout while the source is
// unreachable or does not permit the transfer yet.
func (t *transfers) connect(
	ctx context.Context, task *transferTask, source clusterapi.Peer, volume string,
) (io.ReadCloser, error) {
	method, path := jailapi.Expand(jailapi.SendVolume, volume)
	address := "https://" + source.Address.String() + path + "?move=" + url.QueryEscape(task.move.ID)

	req, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return nil, err
	}

	req.Close = true
	req.Header.Set("Accept", jailapi.JSON)

	transport := t.transportTo(source)
	poll := wait.Poll{Interval: 100 * time.Millisecond, MaxInterval: time.Second, Timeout: connectTimeout}

	var res *http.Response
	var refusal error

	err = poll.Until(ctx, func() (bool, error) {
		res, refusal = transport.RoundTrip(req)
		if refusal != nil {
			return false, nil // the source's agent may still be starting
		}

		if res.StatusCode == http.StatusOK {
			return true, nil
		}

		refusal = fmt.Errorf("%.500s", document.Printable(clusterclient.ReadError(res).Error()))

		if res.StatusCode == http.StatusForbidden {
			return false, nil
		}

		return true, refusal
	})

	if refusal != nil {
		return nil, fmt.Errorf("node %s does not send it: %w", source.Name, refusal)
	}

	if err != nil {
		return nil, err
	}

	count := func(bytes int) { t.update(func() { task.state.Bytes += int64(bytes) }) }

	return &incoming{ReadCloser: res.Body, count: count}, nil
}

// transportTo returns an HTTP transport that only accepts the key that the control plane has named for the source. The
// transport uses short TCP keep-alives, to notice a broken connection within seconds.
func (t *transfers) transportTo(source clusterapi.Peer) *http.Transport {
	config := t.Client.Credentials().ClientTLS(clusterapi.RoleNode, source.Name)
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if !isPeer(pki.PeerOf(&state, t.Now()), source) {
			return errors.New("the sending node's key does not match the key that the control plane specified")
		}

		return nil
	}

	dialer := &net.Dialer{
		Timeout:         2 * time.Second,
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: 2 * time.Second, Count: 5},
	}

	transport := clusterclient.NewTransport(config, stallTimeout)
	transport.DialContext = dialer.DialContext
	transport.DisableCompression = true

	return transport
}

// An incoming is the stream of a volume from the source. It counts the received bytes. The stream may be slow, but a
// read fails if no data arrives for stallTimeout.
type incoming struct {
	io.ReadCloser

	count func(bytes int)
}

func (i *incoming) Read(p []byte) (int, error) {
	stalled := time.AfterFunc(stallTimeout, func() { _ = i.Close() })

	n, err := i.ReadCloser.Read(p)
	i.count(n)

	if !stalled.Stop() {
		return n, fmt.Errorf("no data has arrived for %s", stallTimeout)
	}

	return n, err
}
