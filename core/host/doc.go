// Package host provides safe access to the files below a host's root directory. Symlinks
// cannot escape the root or redirect a write to another user's files, and writes are
// atomic. The package also provides the host lock that serialises Keel processes.
package host
