package jail

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Explain describes the fields of a Jail's spec, as rows of name, default and description.
func Explain() [][]string {
	return [][]string{
		{"FIELD", "DEFAULT", "DESCRIPTION"},
		{"image", "required", "OCI image reference, or base/NAME for a root file system on the host"},
		{"command", "from the image", "program and arguments; replaces the image's entrypoint and arguments"},
		{"args", "from the image", "arguments appended to the command or entrypoint"},
		{"env[]", "from the image", "name, value, sensitive"},
		{"user", "from the image", "USER[:GROUP], by name or ID"},
		{"workingDir", "from the image", "absolute path in the jail"},
		{"files[]", "-", "path, content, mode, owner, sensitive; mounted read-only"},
		{"network.bridge", DefaultBridge, "jails on different bridges are isolated on Linux"},
		{"network.address", "assigned", "IPv4 address with prefix length"},
		{"ports[]", "-", "containerPort, hostPort, hostIP, protocol (TCP or UDP)"},
		{"dnsConfig", "from the host", "nameservers, searches"},
		{"resources.cpu", "required", "cores, such as 0.5"},
		{"resources.memory", "required", "such as 512M; at least 8M"},
		{"resources.pids", strconv.Itoa(DefaultPIDs), "maximum number of processes"},
		{"resources.ephemeral-storage", string(DefaultEphemeralStorage), "quota of the root file system"},
		{"restartPolicy", "required", "Always, OnFailure or Never"},
		{"stopGracePeriod", defaultPeriod.String(), "time between the stop signal and SIGKILL"},
		{"volumes[]", "-", "name, mountPath, size or hostPath, readOnly"},
		{"parameters", "-", "FreeBSD only: " + strings.Join(slices.Sorted(maps.Keys(parameters())), ", ")},
		{"readinessProbe", "-", "tcpSocket, httpGet or exec; initialDelaySeconds, periodSeconds, timeoutSeconds, failureThreshold"},
		{"livenessProbe", "-", "like readinessProbe; a failure restarts the command"},
	}
}
