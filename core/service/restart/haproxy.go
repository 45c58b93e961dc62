package restart

import (
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// haproxyFailures matches the number of failed reloads since the last good one. The master executes itself again after
// each reload, and passes that number on in HAPROXY_PROCESSES.
var haproxyFailures = regexp.MustCompile(`\|type=m;[^|]*;failedreloads=([1-9]\d*)`)

// A haproxyMaster is the master process of HAProxy. Version 2.6 tells systemd nothing about a reload.
type haproxyMaster struct {
	master

	failuresBefore string
}

// findHAProxy reports whether a process is a HAProxy master whose workers Keel can see. Call it before the reload.
func findHAProxy(files *host.View, pid int) (haproxyMaster, bool) {
	m, found := findMaster(files, pid, "haproxy")
	if !found {
		return haproxyMaster{}, false
	}

	h := haproxyMaster{master: m}
	h.failuresBefore = h.failures()

	return h, true
}

// failures returns "" if there is none, or if that is unknown.
func (m haproxyMaster) failures() string {
	if match := haproxyFailures.FindStringSubmatch(m.read("environ")); match != nil {
		return match[1]
	}

	return ""
}

// hasFailedSince reports whether a reload has failed since findHAProxy.
func (m haproxyMaster) hasFailedSince() bool {
	now := m.failures()
	return now != "" && now != m.failuresBefore
}
