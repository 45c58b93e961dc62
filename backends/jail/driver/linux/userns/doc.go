// Package userns runs Linux jails in user namespaces. A [Pool] gives each jail its own [Range] of host IDs, and the
// Linux driver uses that Range to create the jail's namespaces and mount its root.
//
// Files keep their original owners on disk, and idmapped mounts shift the IDs. So each time a jail is created, it can
// get a different range, or no user namespace at all.
//
// A jail has the IDs 0 to 65535, and files with a higher ID appear to belong to nobody. Its capabilities apply only
// inside its own namespaces.
package userns
