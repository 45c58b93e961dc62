package jailapi

import (
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jail"
)

// The endpoints with which a client applies several documents as one change.
const (
	// PullSet pulls the images of a Set that the host lacks. The response is a stream of Progress, one JSON
	// value per line, whose last has Done or Error set. In a cluster, the nodes that would run a changed workload pull
	// its image, and check its ports and permissions.
	PullSet = "POST /sets/pull"
	// CheckSet says whether the Jails and Services of a Set would be accepted in their order, once its Secrets
	// are stored and what is leaving is gone. It changes nothing. The response is a []Verdict.
	CheckSet = "POST /sets/check"
	// LockApplication holds the advisory lock of an application until the client closes the connection.
	// 409: another client has it.
	LockApplication = "POST /applications/{name}/lock"
)

// Start is a query parameter of PutJail. If it is true, a jail that is stopped or has exited runs again, after
// its dependencies.
const Start = "start"

// NoStart is a query parameter of PutJail on a host. If it is true, a new or replaced jail is left stopped.
const NoStart = "noStart"

// NewRoot is a query parameter of PutJail on a host, and of PutService. If it is true, a spec with
// recreateOnChange gets a new root even if it is unchanged.
const NewRoot = "newRoot"

// MaxSetSize limits the body of a request with a Set, in bytes.
const MaxSetSize = 8 << 20

// A Set holds documents that a client is about to apply together, such as those of one Compose file, so that the server
// can check them first. Its fields name objects by IDs such as jail/db.
type Set struct {
	Secrets  []*jail.Secret  `json:"secrets,omitempty" yaml:"secrets,omitempty"`
	Jails    []*jail.Jail    `json:"jails,omitempty" yaml:"jails,omitempty"`
	Services []*jail.Service `json:"services,omitempty" yaml:"services,omitempty"`

	// Ingresses is only sent to BeginRelease.
	Ingresses []*jail.Ingress `json:"ingresses,omitempty" yaml:"ingresses,omitempty"`

	// Ingress is the ID of one of the Ingresses, if there are any. They all need the image of nginx.
	Ingress string `json:"ingress,omitempty" yaml:"ingress,omitempty"`
	// Leaving has the IDs of the objects that will be deleted first.
	Leaving []string `json:"leaving,omitempty" yaml:"leaving,omitempty"`
	// Recreate has the IDs of the documents that will be sent with ?recreate=true.
	Recreate []string `json:"recreate,omitempty" yaml:"recreate,omitempty"`
	// Start is set if the Jails will be sent with ?start=true.
	Start bool `json:"start,omitempty" yaml:"start,omitempty"`
	// OnlyImages is set for a PullSet whose documents will not be applied.
	OnlyImages bool `json:"onlyImages,omitempty" yaml:"onlyImages,omitempty"`
	// Compare asks for the Comparison of each Verdict.
	Compare bool `json:"compare,omitempty" yaml:"compare,omitempty"`
}

// A Verdict is the dry-run result for one document of a [Set]: whether the server would refuse the document, and what
// would change.
type Verdict struct {
	ID string `json:"id" yaml:"id"`
	// Refusal is the error with which it would be refused, or empty. Reason is the status of that response.
	Refusal    string     `json:"refusal,omitempty" yaml:"refusal,omitempty"`
	Reason     Reason     `json:"reason,omitempty" yaml:"reason,omitempty"`
	Comparison Comparison `json:"comparison,omitzero" yaml:"comparison,omitempty"`
	// Warning is what an operator should know before it is stored, or empty.
	Warning string `json:"warning,omitempty" yaml:"warning,omitempty"`
	// Unchanged is set by an agent whose record of the jail would stay as it is.
	Unchanged bool `json:"unchanged,omitempty" yaml:"unchanged,omitempty"`
	// ImageVolumes has the paths of VOLUME, if a control plane has resolved the image.
	ImageVolumes []string `json:"imageVolumes,omitempty" yaml:"imageVolumes,omitempty"`
}

// ReadSet decodes a Set, and validates its documents. The error has the reason Invalid.
func ReadSet(body []byte) (*Set, error) {
	value, err := document.ReadOne(body)
	if err != nil || value == nil { // the error could quote a Secret
		return nil, Invalid.Errorf("the body is not a set of documents in YAML or JSON")
	}

	set := new(Set)

	for _, entry := range value.Entries {
		if err := set.read(entry.Key.Text, entry.Value); err != nil {
			return nil, Invalid.Errorf("%s: %v", document.Printable(entry.Key.Text), err)
		}
	}

	return set, nil
}

func (s *Set) read(key string, value *document.Value) (err error) {
	text := func(item *document.Value) (string, error) { return item.Text, nil }

	switch key {
	case "secrets":
		s.Secrets, err = readEach(value, jail.ReadSecret)
	case "jails":
		s.Jails, err = readEach(value, jail.Read)
	case "services":
		s.Services, err = readEach(value, jail.ReadService)
	case "ingresses":
		s.Ingresses, err = readEach(value, jail.ReadIngress)
	case "ingress":
		s.Ingress = value.Text
	case "leaving":
		s.Leaving, err = readEach(value, text)
	case "recreate":
		s.Recreate, err = readEach(value, text)
	case "start":
		s.Start = value.Text == "true"
	case "onlyImages":
		s.OnlyImages = value.Text == "true"
	case "compare":
		s.Compare = value.Text == "true"
	default:
		err = Invalid.Errorf("is unknown: run the same version of keel as the server")
	}

	return err
}

func readEach[T any](list *document.Value, read func(*document.Value) (T, error)) (all []T, err error) {
	for _, item := range list.Items {
		one, err := read(item)
		if err != nil {
			return nil, err
		}

		all = append(all, one)
	}

	return all, nil
}

// LoginHeader is a header of any request to an agent's socket. It has a config.json of Docker in base64, whose logins
// are used for that request, and are not stored.
const LoginHeader = "Keel-Registry-Login"
