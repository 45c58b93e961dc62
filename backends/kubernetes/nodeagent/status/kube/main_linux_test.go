package kube

import (
	"testing"

	"github.com/tlspu/keel/test/support/kubetest"
)

func TestMain(m *testing.M) { kubetest.Main(m) }
