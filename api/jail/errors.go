package jail

import (
	"fmt"

	"github.com/tlspu/keel/api/document"
)

// Codes of validation, in addition to those of package document.
const (
	WrongKind    document.Code = "kind" // invalid apiVersion or kind
	BadName      document.Code = "name"
	BadImage     document.Code = "image"
	BadCommand   document.Code = "command"
	BadNetwork   document.Code = "network" // vnet or bridge
	BadAddress   document.Code = "address"
	BadCPU       document.Code = "cpu"
	BadMemory    document.Code = "memory" // also the size of a volume
	BadPolicy    document.Code = "restart policy"
	BadPeriod    document.Code = "stop grace period"
	Duplicate    document.Code = "duplicate volume"
	BadMountPath document.Code = "mount path"
	BadReplicas  document.Code = "replicas"
	BadPort      document.Code = "port"
	BadHost      document.Code = "host"
	BadEmail     document.Code = "email"
)

// An ImmutableError reports an attempt to change a field that cannot change while the jail exists, such as its image
// without --recreate.
type ImmutableError struct {
	Path string // "spec.image", "spec.network.address" or "spec.volumes"
	Old  string
	New  string
}

func (e *ImmutableError) Error() string {
	return fmt.Sprintf("%s: cannot change from %s to %s", e.Path, document.Quote(e.Old), document.Quote(e.New))
}
