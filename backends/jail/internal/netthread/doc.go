// Package netthread runs a function in another network namespace. The sockets that it opens stay there.
package netthread
