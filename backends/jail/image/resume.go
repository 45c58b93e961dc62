package image

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// resumingTransport resumes interrupted downloads. If the beginning of a layer is in the cache, it requests only the
// rest. go-containerregistry cannot resume a download, so the transport prepends the cached bytes and returns what
// looks like a response with the whole layer.
type resumingTransport struct {
	next  http.RoundTripper
	cache *blobCache
}

func (t resumingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	layer, isBlob := requestedBlob(r)
	if !isBlob {
		return t.next.RoundTrip(r)
	}

	have := t.cache.size(layer)
	if have == 0 {
		return t.next.RoundTrip(r)
	}

	ranged := r.Clone(r.Context())
	ranged.Header.Set("Range", fmt.Sprintf("bytes=%d-", have))

	res, err := t.next.RoundTrip(ranged)
	if err != nil {
		return nil, err
	}

	isPartial := res.StatusCode == http.StatusPartialContent
	if isPartial && strings.HasPrefix(res.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", have)) {
		return prepend(res, t.cache.path(layer), have)
	}

	if isPartial || res.StatusCode == http.StatusRequestedRangeNotSatisfiable {
		_ = res.Body.Close() // the body is not needed

		return t.next.RoundTrip(r)
	}

	return res, nil
}

// requestedBlob returns the digest of the blob that a GET request asks for. After a redirect, for example to a CDN, it
// takes the digest from the original request.
func requestedBlob(r *http.Request) (v1.Hash, bool) {
	for r.Response != nil && r.Response.Request != nil {
		r = r.Response.Request
	}

	_, digest, _ := strings.Cut(r.URL.Path, "/blobs/")
	hash, err := v1.NewHash(digest)

	return hash, err == nil && r.Method == http.MethodGet
}

// prepend turns a partial response into a complete response, by putting the already downloaded bytes before the body.
// It reads the given number of bytes from the given file.
func prepend(res *http.Response, path string, size int64) (*http.Response, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, errors.Join(err, res.Body.Close())
	}

	res.StatusCode = http.StatusOK
	res.Body = joinedBody{Reader: io.MultiReader(io.LimitReader(file, size), res.Body), file: file, rest: res.Body}

	if res.ContentLength >= 0 {
		res.ContentLength += size
	}

	return res, nil
}

type joinedBody struct {
	io.Reader

	file io.Closer
	rest io.Closer
}

func (b joinedBody) Close() error { return errors.Join(b.file.Close(), b.rest.Close()) }
