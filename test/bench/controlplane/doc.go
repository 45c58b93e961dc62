// Package controlplane measures the jail control plane and the service proxy, beside Nomad and HAProxy.
package controlplane
