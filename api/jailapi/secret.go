package jailapi

// The endpoints for Secrets. No response contains a value.
const (
	// PutSecret stores a document of kind Secret, and begins to restart the jails whose values have
	// changed. The response is a SecretChange. 409: a jail could not use it, as when its key is missing.
	PutSecret = "PUT /secrets/{name}"
	// GetSecrets lists []SecretStatus, sorted by name.
	GetSecrets = "GET /secrets"
	// GetSecret returns a SecretStatus.
	GetSecret = "GET /secrets/{name}"
	// DiffSecret compares a document with the stored one and changes nothing. The response is a
	// Comparison. The Secret need not exist.
	DiffSecret = "POST /secrets/{name}/diff"
	// DeleteSecret deletes a Secret. 409: a jail refers to it.
	DeleteSecret = "DELETE /secrets/{name}"
)

// Replacing is a query parameter of PutSecret and DiffSecret, and may be repeated. It names an object, such
// as jail/db, whose document the client is about to send. The object is not updated before that, and may
// lose a key.
//
// For PutJail on a host, the object releases the ports that this jail needs. DiffIngress ignores its hosts or ports.
const Replacing = "replacing"

// A SecretStatus describes a Secret without its values.
type SecretStatus struct {
	Name   string            `json:"name" yaml:"name"`
	Labels map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
	Keys   []string          `json:"keys" yaml:"keys"`
	// UsedBy lists the objects that refer to it, such as jail/db or service/web.
	UsedBy []string `json:"usedBy" yaml:"usedBy"`
	// Outdated lists the workloads in UsedBy that run with earlier values, as after a rollback.
	Outdated []string `json:"outdated,omitempty" yaml:"outdated,omitempty"`
	// Error is the reason why the values cannot be read.
	Error string `json:"error,omitempty" yaml:"error,omitempty"`
}

// A SecretChange is the response to PutSecret. It says whether the Secret has changed, and which workloads are updated
// because of that.
type SecretChange struct {
	Changed bool `json:"changed" yaml:"changed"`
	// Updated lists the objects that are getting new values, such as jail/db or service/web.
	Updated []string `json:"updated" yaml:"updated"`
}
