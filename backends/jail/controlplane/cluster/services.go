package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/reject"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// Services handles the requests about services.
type Services struct {
	state *state.State
}

// Check returns the reason why a valid document cannot be applied.
func (s Services) Check(document *apijail.Service) error {
	old := s.state.Services[document.Metadata.Name]
	if old == nil {
		if err := s.checkReplicaNames(document.Metadata.Name); err != nil {
			return err
		}
	} else if err := checkServiceUpdate(old, &document.Spec); err != nil {
		return err
	}

	return checkBridge(document.Spec.Template.Network.Bridge)
}

func (s Services) checkReplicaNames(service string) error {
	for jail := range s.state.Standalone {
		if strings.HasPrefix(jail, service) && owner(jail) == service {
			return reject.Invalid.Errorf("jail %s has the name of a replica: delete it, or rename the service", jail)
		}
	}

	return nil
}

func checkServiceUpdate(old *state.Service, spec *apijail.ServiceSpec) error {
	stored := &old.Document.Spec

	switch {
	case old.Deleting:
		return reject.Conflict.Errorf("service %s is being deleted: apply it again when it is gone", old.Name())
	case stored.Port != spec.Port, !slices.Equal(stored.Template.Volumes, spec.Template.Volumes):
		return reject.Conflict.Errorf(
			"the port and volumes of service %s cannot change: delete it and apply it again", old.Name())
	case spec.UpdateStrategy != apijail.RollingUpdate && !same(stored.Template, spec.Template):
		return reject.Conflict.Errorf(
			"the template of service %s cannot change: set spec.updateStrategy to RollingUpdate", old.Name())
	default:
		return nil
	}
}

// Apply stores a service. The next Tick places its replicas.
func (s Services) Apply(document *apijail.Service, image clusterapi.Image) (changed bool, err error) {
	if err := s.Check(document); err != nil {
		return false, err
	}

	var record state.ServiceRecord

	old := s.state.Services[document.Metadata.Name]
	switch {
	case old == nil:
		record.VIP, err = s.state.FreeVIP(document.Metadata.Name)
		if err != nil {
			return false, err
		}
	case same(old.Document, document):
		return false, nil
	default:
		record = old.ServiceRecord
	}

	if old == nil || !same(old.Document.Spec.Template, document.Spec.Template) {
		record.Image = image
		record.Template = templateID(document, image)
	}

	record.Document = *document
	s.state.SaveService(record)

	return true, nil
}

// templateID depends only on content, so that a rollback keeps the replicas that were not updated.
func templateID(document *apijail.Service, image clusterapi.Image) uint64 {
	sum := sha256.Sum256(encode([]any{&document.Spec.Template, image}))

	return binary.BigEndian.Uint64(sum[:])
}

// Delete starts deleting a service and its replicas. Volumes stay.
func (s Services) Delete(name string) (changed bool, err error) {
	service := s.state.Services[name]
	if service == nil {
		return false, reject.Missing("service", name)
	}

	record := service.ServiceRecord
	record.Deleting = true
	record.Document.Spec.Replicas = 0
	s.state.SaveService(record)

	return true, nil
}

// Stored returns a service's document, including sensitive values, or the zero value.
func (s Services) Stored(name string) (document apijail.Service, image clusterapi.Image) {
	service := s.state.Services[name]
	if service == nil {
		return document, image
	}

	return service.Document, service.Image
}

// List returns the status of all services by name.
func (s Services) List() []clusterapi.Service { return list(s.state.Services, s.status) }

// Get returns the status of a service.
func (s Services) Get(name string) (clusterapi.Service, error) {
	service := s.state.Services[name]
	if service == nil {
		return clusterapi.Service{}, reject.Missing("service", name)
	}

	return s.status(service), nil
}

func (s Services) status(service *state.Service) clusterapi.Service {
	declared := service.Document.Spec.Replicas
	endpoints := s.state.Endpoints(service)

	status := clusterapi.Service{Name: service.Name(), Address: endpoints.VIP.String(), Replicas: declared}
	for _, address := range endpoints.Replicas {
		status.Endpoints = append(status.Endpoints, address.String())
	}

	for _, index := range state.SortedKeys(service.Replicas) {
		replica := service.Replicas[index]
		if replica.Template == service.Template && index < declared {
			status.Updated++
		}

		cannotUpdate := replica.Reason != "" && replica.Template != service.Template
		if status.Message == "" && (cannotUpdate || !s.state.Ready(replica)) {
			status.Message = replica.Name() + ": " + s.replicaProblem(replica)
		}
	}

	complete := status.Updated == declared && len(endpoints.Replicas) == declared && len(service.Replicas) == declared
	if status.Message != "" || service.Deleting || !complete {
		return status
	}

	for _, node := range s.state.Survey.Troubled {
		if problem := serviceProblem(node, service.Name()); problem != "" {
			status.Message = max(status.Message, "node "+node.Name+": "+problem)
		}
	}

	status.Converged = status.Message == "" && s.state.Propagated(service)

	return status
}

func (s Services) replicaProblem(replica *state.Jail) string {
	status := jailStatus(s.state, replica)
	if status.LastExit != nil && !status.Running {
		status.Message = status.LastExit.String()
	}

	return cmp.Or(status.LastError, status.Message, replica.Reason, string(status.Phase))
}
