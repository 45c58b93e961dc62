package cri

import (
	"errors"
	"testing"
)

func TestClassifyPull(t *testing.T) {
	for message, want := range map[string]error{
		"failed with status code [manifests sha256:ID]: 429 Too Many Requests": ErrRateLimited,
		"toomanyrequests: You have reached your pull rate limit":               ErrRateLimited,
		"failed with status code [manifests sha256:ID]: 401 Unauthorized":      ErrDenied,
		"pull access denied, repository does not exist":                        ErrDenied,
		"x509: certificate signed by unknown authority":                        nil,
		"registry.test/busybox@sha256:ID: not found":                           ErrUnknownImage,
		"no resolve hosts: not found":                                          nil,
	} {
		got := classifyPull(errors.New(message))

		for _, class := range []error{ErrRateLimited, ErrDenied, ErrUnknownImage} {
			if got == nil || errors.Is(got, class) != errors.Is(want, class) {
				t.Errorf("%s: got %v", message, got)
			}
		}
	}
}
