// Package rollback tests updates and their rollback on booted hosts, without a cluster.
package rollback
