package jail

import (
	"fmt"

	"github.com/tlspu/keel/api/document"
)

// The codes of validation problems, in addition to the codes that package document defines.
const (
	WrongKind    document.Code = "kind" // invalid apiVersion or kind
	BadName      document.Code = "name"
	BadImage     document.Code = "image"
	BadCommand   document.Code = "command"
	BadNetwork   document.Code = "network" // invalid vnet or bridge, or hostNetwork in a Service
	BadAddress   document.Code = "address"
	BadCPU       document.Code = "cpu"
	BadMemory    document.Code = "memory" // also used for other sizes, such as the size of a volume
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
	Path string // the field, such as "spec.image", "spec.network.address" or "spec.volumes"
	Old  string
	New  string
}

func (e *ImmutableError) Error() string {
	return fmt.Sprintf("%s: cannot change from %s to %s", e.Path, document.Quote(e.Old), document.Quote(e.New))
}
