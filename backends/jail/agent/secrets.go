package agent

import (
	"context"
	"net/http"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
)

// secretHandlers serves the endpoints for the host's Secrets.
type secretHandlers struct {
	secrets *manager.Secrets
}

// readSecret parses and validates the Secret in a request body. Its name must match the name in the path.
func readSecret(r request) (*apijail.Secret, error) {
	value, err := document.ReadOne(r.body)
	if err != nil || value == nil { // do not return err, which could quote secret values
		return nil, jailapi.Invalid.Errorf("the request body is not a document in YAML or JSON")
	}

	doc, err := apijail.ReadSecret(value)
	if err != nil {
		return nil, jailapi.Invalid.Errorf("%v", err)
	}

	if doc.Metadata.Name != r.name {
		return nil, jailapi.Invalid.Errorf("metadata.name: is %s, but the request is for secret %s",
			doc.Metadata.Name, document.Quote(r.name))
	}

	return doc, nil
}

func (h secretHandlers) put(ctx context.Context, r request) (int, any, error) {
	doc, err := readSecret(r)
	if err != nil {
		return 0, nil, err
	}

	change, err := h.secrets.Apply(ctx, doc, r.replacing...)

	return http.StatusOK, change, err
}

func (h secretHandlers) diff(_ context.Context, r request) (int, any, error) {
	doc, err := readSecret(r)
	if err != nil {
		return 0, nil, err
	}

	return http.StatusOK, h.secrets.Compare(doc, r.replacing...), nil
}

func (h secretHandlers) list(context.Context, request) (int, any, error) {
	return http.StatusOK, h.secrets.List(), nil
}

func (h secretHandlers) get(_ context.Context, r request) (int, any, error) {
	status, err := h.secrets.Get(r.name)

	return http.StatusOK, status, err
}

func (h secretHandlers) remove(_ context.Context, r request) (int, any, error) {
	return http.StatusOK, struct{}{}, h.secrets.Delete(r.name)
}
