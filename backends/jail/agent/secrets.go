package agent

import (
	"context"
	"net/http"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// readSecret reads the document of the named Secret.
func readSecret(r request) (*apijail.Secret, error) {
	value, err := document.ReadOne(r.body)
	if err != nil || value == nil { // the error could quote the body
		return nil, jailapi.Invalid.Errorf("the body is not a document in YAML or JSON")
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

func (a *api) putSecret(ctx context.Context, r request) (int, any, error) {
	doc, err := readSecret(r)
	if err != nil {
		return 0, nil, err
	}

	change, err := a.manager.ApplySecret(ctx, doc, r.replacing...)

	return http.StatusOK, change, err
}

func (a *api) diffSecret(_ context.Context, r request) (int, any, error) {
	doc, err := readSecret(r)
	if err != nil {
		return 0, nil, err
	}

	return http.StatusOK, a.manager.CompareSecret(doc, r.replacing...), nil
}

func (a *api) listSecrets(context.Context, request) (int, any, error) {
	return http.StatusOK, a.manager.Secrets(), nil
}

func (a *api) getSecret(_ context.Context, r request) (int, any, error) {
	status, err := a.manager.Secret(r.name)

	return http.StatusOK, status, err
}

func (a *api) removeSecret(_ context.Context, r request) (int, any, error) {
	return http.StatusOK, struct{}{}, a.manager.DeleteSecret(r.name)
}
