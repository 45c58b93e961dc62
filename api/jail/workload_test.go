package jail

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/document"
)

func TestMemory_units(t *testing.T) {
	for text, want := range map[Memory]int64{
		"1": 1, "3k": 3 << 10, "3K": 3 << 10, "3m": 3 << 20, "512Mi": 512 << 20, "3g": 3 << 30, "3Gi": 3 << 30, "2T": 2 << 40, "8388607T": 8388607 << 40,
		"8388608T": 0, "0G": 0, "5i": 0, "i": 0, "Mi": 0, "": 0, "1Mii": 0,
	} {
		if got, err := text.Bytes(); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
}

func TestCPU_percent(t *testing.T) {
	for text, want := range map[CPU]int64{"0.01": 1, "0.29": 29, "1.005e1": 1005, "65536": 6553600, "0.009": 0, "65537": 0} {
		if got, err := text.Percent(); got != want || (err != nil) != (want == 0) {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
}

func TestRead_workload(t *testing.T) {
	const resources = "resources: {cpu: 1, memory: 64M}"
	for fields, want := range map[string]string{
		`args: [-g], user: "80:www", parameters: {sysvshm: new}`:                                                          "",
		`ports: [{containerPort: 53, hostPort: 53}, {containerPort: 53, hostPort: 53, protocol: UDP}]`:                    "",
		`ports: [{containerPort: 1, hostPort: 53}, {containerPort: 2, hostPort: 53, hostIP: 192.0.2.1}]`:                  "is published twice",
		`ports: [{containerPort: 1, hostPort: 1, hostIP: 224.0.0.2}]`:                                                     "an IP address of the host",
		`resources: {cpu: 1, memory: 512}`:                                                                                "at least 8M",
		`resources: {cpu: 1, memory: 1G, pids: 1}`:                                                                        "must be from 16",
		`env: [{name: A=hunter2, value: ""}]`:                                                                             "must be a variable name",
		`env: [{name: A, value: "hunter2\0", sensitive: true}]`:                                                           "NUL",
		`env: [{name: A, value: (withheld), sensitive: true}]`:                                                            "placeholder",
		`env: [{name: A, value: x}, {name: A, value: z}]`:                                                                 "declared twice",
		`files: [{path: /a/../b, content: hunter2}]`:                                                                      "clean path",
		`files: [{path: /a, content: x, mode: "4755"}]`:                                                                   "octal permission bits",
		`files: [{path: /v, content: x}], volumes: [{name: v, mountPath: /v, size: 1G}]`:                                  "would hide a volume",
		`files: [{path: /w, content: x}], volumes: [{name: v, mountPath: /v}], extraMounts: [{name: v, mountPath: /w/v}]`: "would hide a volume",
		`securityContext: {capabilities: {add: [CAP_NET_ADMIN]}}`:                                                         "without CAP_",
		`securityContext: {capabilities: {add: [ALL]}}`:                                                                   "must be a capability",
		`securityContext: {capabilities: {add: [KILL], drop: [KILL]}}`:                                                    "is also dropped",
		`securityContext: {sysctls: [{name: vm.swappiness, value: "1"}]}`:                                                 "must be a network setting",
		`securityContext: {sysctls: [{name: net./../vm/swappiness, value: "1"}]}`:                                         "must be a network setting",
		`devices: [{hostPath: /dev/../etc/shadow}]`:                                                                       "must be a clean path below /dev",
		`devices: [{hostPath: /dev/fuse, mountPath: /fuse}]`:                                                              "must be a clean path below /dev",
		`tmpfs: [{mountPath: /dev/pts}]`:                                                                                  "is below /dev",
		`tmpfs: [{mountPath: /run, mode: "4755"}]`:                                                                        "must be an octal mode",
		`tmpfs: [{mountPath: /v}], volumes: [{name: v, mountPath: /v/a, size: 1G}]`:                                       "would hide the volume",
		`lifecycle: {stopSignal: QUIT}`:                                                                                   "must be SIGHUP",
		`volumes: [{name: v, mountPath: /v, hostPath: /srv/../etc}]`:                                                      "clean absolute path",
		`parameters: {allow.mount: "true"}`:                                                                               "is not allowed",
		`parameters: {devfs_ruleset: "0"}`:                                                                                "must match",
		`parameters: {sysvshm: inherit}`:                                                                                  "must match",
		`network: {bridge: keel1}`:                                                                                        "is required on a bridge",
		`dnsConfig: {nameservers: [192.0.2.1], searches: ["a\nnameserver x"]}`:                                            "domain name",
		`readinessProbe: {periodSeconds: 1}`:                                                                              "exactly one",
		`livenessProbe: {httpGet: {port: 80, path: "@example.org"}}`:                                                      "start with a slash",
		`user: "-l"`: "must be a user",
	} {
		if !strings.HasPrefix(fields, "resources") {
			fields += ", " + resources
		}
		v, err := document.ReadOne([]byte(`{apiVersion: keel/v1, kind: Jail, metadata: {name: a, labels: {app: a}}, spec: {image: "nginx:1.27", restartPolicy: Always, ` + fields + "}}"))
		if err == nil {
			_, err = Read(v)
		}
		if got := fmt.Sprint(err); (err == nil) != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
}
