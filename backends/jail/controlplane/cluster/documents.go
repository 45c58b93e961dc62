package cluster

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/reject"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func encode(document any) []byte {
	data, _ := json.Marshal(document) // documents consist of plain data

	return data
}

// same compares documents as they are stored, so that an empty list equals a missing one.
func same(a, b any) bool { return bytes.Equal(encode(a), encode(b)) }

// list returns the status of every object, ordered by name.
func list[Object, Status any](objects map[string]Object, status func(Object) Status) []Status {
	all := make([]Status, len(objects))
	for i, name := range state.SortedKeys(objects) {
		all[i] = status(objects[name])
	}

	return all
}

// owner returns the service whose replica would have this name, or "".
func owner(jail string) string {
	dash := strings.LastIndexByte(jail, '-')
	suffix := jail[dash+1:]

	index, err := strconv.Atoi(suffix)
	if dash <= 0 || err != nil || strconv.Itoa(index) != suffix {
		return ""
	}

	return jail[:dash]
}

func checkBridge(name string) error {
	if name != "" && name != apijail.DefaultBridge {
		return reject.Invalid.Errorf("network.bridge: a cluster only routes %s: remove the field",
			apijail.DefaultBridge)
	}

	return nil
}

// serviceProblem returns why a node cannot serve the virtual IP of a service, or "".
func serviceProblem(node *state.Node, service string) string {
	return node.Report.Errors["service/"+service]
}
