package host

import (
	"io/fs"
	"slices"
)

// An nfs4Entry is a struct acl_entry of sys/acl.h.
type nfs4Entry struct {
	tag   uint32
	id    uint32
	perm  uint32
	kind  uint16
	flags uint16
}

// Constants of sys/acl.h.
const (
	nfs4Everyone = 0x40

	nfs4Allow = 0x100
	nfs4Deny  = 0x200

	nfs4Execute = 0x1
	nfs4Read    = 0x8
	nfs4Write   = 0x10 | 0x20 // including append

	nfs4ReadMetadata  = 0x40 | 0x200 | 0x1000 | 0x8000 // attributes, ACL and synchronize
	nfs4WriteMetadata = 0x80 | 0x400 | 0x2000 | 0x4000 // attributes, ACL and owner
)

// isTrivial reports whether an ACL only repeats the mode of its file. ZFS presents every mode as an ACL. That ACL
// usually has three entries, but has more if the owner or the group has fewer rights than a later class, as in 0604.
func isTrivial(entries []nfs4Entry, mode fs.FileMode) bool {
	const classes = 3 // owner, group and others

	special := func(e nfs4Entry) bool { return e.tag == aclUser || e.tag == aclGroup || e.kind == nfs4Deny }
	if len(entries) <= classes && !slices.ContainsFunc(entries, special) {
		return true
	}

	return slices.EqualFunc(entries, trivialACL(mode), func(have, want nfs4Entry) bool {
		have.id = want.id // unused for these tags

		return have == want
	})
}

// trivialACL returns the ACL that is equivalent to a mode; see acl_is_trivial_np(3).
func trivialACL(mode fs.FileMode) []nfs4Entry {
	owner := nfs4Permissions(mode >> 6)
	group := nfs4Permissions(mode >> 3)
	others := nfs4Permissions(mode)

	// Entries apply in order, and the owner may be in the group. So rights that only a later class has must be denied
	// first.
	ownerDenied := (group | others) &^ owner
	groupDenied := others &^ group

	entries := []nfs4Entry{
		{tag: aclUserObj, kind: nfs4Allow, perm: groupDenied & owner},
		{tag: aclUserObj, kind: nfs4Deny, perm: ownerDenied},
		{tag: aclGroupObj, kind: nfs4Deny, perm: groupDenied},
		{tag: aclUserObj, kind: nfs4Allow, perm: owner | nfs4ReadMetadata | nfs4WriteMetadata},
		{tag: aclGroupObj, kind: nfs4Allow, perm: group | nfs4ReadMetadata},
		{tag: nfs4Everyone, kind: nfs4Allow, perm: others | nfs4ReadMetadata},
	}

	return slices.DeleteFunc(entries, func(e nfs4Entry) bool { return e.perm == 0 })
}

// nfs4Permissions converts the lowest three bits of a mode (rwx) to NFSv4 permissions.
func nfs4Permissions(mode fs.FileMode) (permissions uint32) {
	if mode&0o4 != 0 {
		permissions |= nfs4Read
	}

	if mode&0o2 != 0 {
		permissions |= nfs4Write
	}

	if mode&0o1 != 0 {
		permissions |= nfs4Execute
	}

	return permissions
}
