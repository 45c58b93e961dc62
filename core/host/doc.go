// Package host provides safe access to the files below a host's root directory. Symlinks cannot escape the root or
// redirect a write to another user's files, and writes are atomic.
//
// A [View] reads files, and its comment explains the ownership rule that every path must pass. A [Tree] also writes
// files, and provides the host lock that serialises Keel processes. A [Draft] shows the files as planned changes would
// leave them. An [UndoLog] records changes, so that they can be reverted.
//
// Handlers, backends and the packages in core/change use this package to access the files of a managed host.
package host
