package jailapi

// The endpoints for Secrets. No response ever contains a secret value.
const (
	// PutSecret stores a document of kind Secret, and begins to restart the jails whose values have changed. The
	// response is a SecretChange. Status 409 means that a jail could not run with the new Secret, for example because a
	// key that the jail refers to is missing.
	PutSecret = "PUT /secrets/{name}"
	// GetSecrets lists all Secrets. The response is a []SecretStatus, sorted by name.
	GetSecrets = "GET /secrets"
	// GetSecret returns the SecretStatus of one Secret.
	GetSecret = "GET /secrets/{name}"
	// DiffSecret compares a document with the stored Secret, without changing anything. The response is a Comparison.
	// The Secret need not exist.
	DiffSecret = "POST /secrets/{name}/diff"
	// DeleteSecret deletes a Secret. Status 409 means that a jail refers to the Secret.
	DeleteSecret = "DELETE /secrets/{name}"
)

// Replacing is a query parameter that names an object, such as jail/db, which the client is about
// to replace or delete. The server then ignores conflicts with that object. The parameter may be
// repeated.
//
// With PutSecret and DiffSecret, the Secret may drop a key that the object still uses, and the
// object does not get the new values yet. With PutJail on a single host, the object gives up the
// ports that the new jail needs. DiffIngress ignores the object's host names or ports.
const Replacing = "replacing"

// A SecretStatus describes a Secret without its values.
type SecretStatus struct {
	Name   string            `json:"name" yaml:"name"`
	Labels map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
	Keys   []string          `json:"keys" yaml:"keys"`
	// UsedBy lists the objects that refer to the Secret, such as jail/db or service/web.
	UsedBy []string `json:"usedBy" yaml:"usedBy"`
	// Outdated lists the workloads in UsedBy that run with earlier values of the Secret, for example after a rollback.
	Outdated []string `json:"outdated,omitempty" yaml:"outdated,omitempty"`
	// Error says why the Secret's values cannot be read. It is empty if they are readable.
	Error string `json:"error,omitempty" yaml:"error,omitempty"`
}

// A SecretChange is the response to PutSecret. It says whether the Secret has changed, and which workloads are updated
// because of that.
type SecretChange struct {
	Changed bool `json:"changed" yaml:"changed"`
	// Updated lists the objects that are getting new values, such as jail/db or service/web.
	Updated []string `json:"updated" yaml:"updated"`
}
