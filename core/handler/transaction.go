package handler

import (
	"context"

	"github.com/tlspu/keel/core/host"
)

// A TransactionReverter is a Reverter that can take a transaction of the package manager back, including the versions
// of the packages. Its Ensure records either the transaction (host.Reversal.Transaction), or that the transaction is
// irreversible.
type TransactionReverter interface {
	// KeepsCopies reports whether Ensure copies the packages that it changes or removes on this host.
	KeepsCopies(ctx context.Context, req Request) bool
	// Obstacle returns why the change that Ensure would make now could not be undone, or "". It changes nothing.
	Obstacle(ctx context.Context, req Request) string
	// InspectTransaction compares a recorded transaction with the host. It changes nothing.
	InspectTransaction(ctx context.Context, req Request, t host.Transaction) (TransactionState, error)
	// RevertTransaction returns the packages to their state before the transaction, without using the network. It must
	// be safe to interrupt and repeat, and must record its own change unless Call.Final is set.
	RevertTransaction(ctx context.Context, c Call, t host.Transaction) error
}

// A TransactionState says whether a recorded transaction can be reverted now. Each of its texts is a reason for the
// user, and is empty if it does not apply.
type TransactionState struct {
	// Reverted is set if nothing is left to do.
	Reverted bool
	// Impossible says why the earlier versions can never be restored.
	Impossible string
	// Needed says which other packages depend on the result of the transaction.
	Needed string
	// Modified says what someone has changed since, which reverting the transaction would overwrite.
	Modified string
}
