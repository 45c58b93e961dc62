// Package netthread runs a function in another network namespace on Linux. Sockets that the function opens remain in
// that namespace, and any goroutine can use them afterwards. The Linux driver and the proxy use the package to work
// inside a jail's network.
package netthread
