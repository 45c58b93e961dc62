package download

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/tlspu/keel/core/host"
)

// A source holds the parameters that say what to download and how, such as the URL and the checksum.
type source struct {
	url      *url.URL
	proxy    *url.URL
	proxySet bool // use proxy instead of the environment's proxy; a nil proxy then means a direct connection
	sha256   string
	ca       string
	timeout  time.Duration
	maxBytes int64
}

// fetch downloads the source to path. It replaces the file at path only if the checksum matches.
func (h Handler) fetch(
	ctx context.Context,
	s source,
	tree *host.Tree,
	path string,
	attr host.Attr,
) (changed bool, err error) {
	timedOut := fmt.Errorf("the download is not complete after %s: check the server, or raise timeout", s.timeout)
	ctx, stop := context.WithTimeoutCause(ctx, s.timeout, timedOut)
	defer stop()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	stall := time.AfterFunc(h.stallTimeout, func() {
		cancel(fmt.Errorf("the server sent no data for %s: check the server and the proxy", h.stallTimeout))
	})
	defer stall.Stop()

	response, err := s.get(ctx, &tree.View)
	if err == nil {
		defer response.Close() //nolint:errcheck // only read

		body := &verifier{
			source:       s,
			body:         response,
			hash:         sha256.New(),
			stall:        stall,
			stallTimeout: h.stallTimeout,
		}

		changed, err = tree.Put(ctx, path, body, attr)
		err = cmp.Or(body.err, err)
	}

	if err != nil {
		return changed, fmt.Errorf("download from %s: %w", s.url.Host, cmp.Or(context.Cause(ctx), err))
	}

	return changed, nil
}

func (s source) get(ctx context.Context, files *host.View) (io.ReadCloser, error) {
	roots, err := hostRoots(files)
	if err != nil {
		return nil, err
	}

	roots.AppendCertsFromPEM([]byte(s.ca))

	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		TLSClientConfig:     &tls.Config{RootCAs: roots},
		TLSHandshakeTimeout: time.Minute,
		DisableKeepAlives:   true,
		DisableCompression:  true, // some servers label a .tar.gz as gzip-encoded
	}

	if s.proxySet {
		transport.Proxy = http.ProxyURL(s.proxy)
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url.String(), nil)
	if err != nil {
		return nil, errors.New("invalid url")
	}

	client := &http.Client{Transport: transport, CheckRedirect: checkRedirect}
	response, err := client.Do(request)
	if err != nil {
		return nil, errors.Unwrap(err) // strip the *url.Error, because it would show the URL with its query
	}

	if code := response.StatusCode; code != http.StatusOK {
		return nil, errors.Join(fmt.Errorf("HTTP status %d %s", code, http.StatusText(code)), response.Body.Close())
	}

	return response.Body, nil
}

// checkRedirect limits the number of redirects. It also removes the Referer header, so that the next server does not
// see the previous URL, whose query may contain a token.
func checkRedirect(next *http.Request, via []*http.Request) error {
	next.Header.Del("Referer")
	if len(via) > 10 {
		return errors.New("more than 10 redirects")
	}

	return nil
}

// hostRoots returns the CA certificates that the host trusts. They are read again for each download, because an earlier
// resource may have added a CA. If the host has no CA bundle, hostRoots returns the system pool of this process.
func hostRoots(files *host.View) (*x509.CertPool, error) {
	bundles := []string{
		"/etc/ssl/certs/ca-certificates.crt",
		"/etc/pki/tls/certs/ca-bundle.crt",
		"/etc/ssl/ca-bundle.pem",
		"/etc/ssl/cert.pem",
	}
	for _, bundle := range bundles {
		if pem, err := files.Read(bundle, 16<<20); !host.IsMissing(err) {
			roots := x509.NewCertPool()
			roots.AppendCertsFromPEM(pem)
			return roots, err
		}
	}

	return x509.SystemCertPool()
}

// A verifier reads a response body, and enforces the size limit, the stall timeout and the checksum. It returns io.EOF
// only if the checksum matches.
type verifier struct {
	source
	body         io.Reader
	hash         hash.Hash
	size         int64
	stall        *time.Timer
	stallTimeout time.Duration
	err          error
}

func (v *verifier) Read(p []byte) (int, error) {
	v.stall.Reset(v.stallTimeout)
	n, err := v.body.Read(p)
	v.stall.Stop() // the time spent writing to a slow disk must not count as a stall
	v.hash.Write(p[:n])

	v.size += int64(n)
	if v.size > v.maxBytes {
		v.err = fmt.Errorf("the download is larger than %d MiB: check the url, or raise maxMiB", v.maxBytes>>20)
	} else if !errors.Is(err, io.EOF) {
		v.err = err
	} else if got := hex.EncodeToString(v.hash.Sum(nil)); got != v.sha256 {
		v.err = fmt.Errorf("checksum mismatch: the download has sha256 %s", got)
	}

	return n, cmp.Or(v.err, err)
}
