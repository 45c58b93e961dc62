// Package userns gives Linux jails user namespaces. Files keep their IDs on disk, and idmapped mounts shift them,
// so a jail can have another range of IDs, or none, each time that it is created.
package userns
