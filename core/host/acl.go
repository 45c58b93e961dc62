package host

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"slices"
)

// An acl is a POSIX access ACL; nil means none.
type acl []aclEntry

// An aclEntry grants permissions (the three bits rwx) to one user or group. The tag and id fields say which.
type aclEntry struct {
	tag  uint16
	perm uint16
	id   uint32
}

// Tags, see acl(5).
const (
	aclUserObj  = 0x01
	aclUser     = 0x02
	aclGroupObj = 0x04
	aclGroup    = 0x08
	aclMask     = 0x10
	aclOther    = 0x20
)

const aclVersion = 2

// parseACL parses the value of system.posix_acl_access.
func parseACL(b []byte) (acl, error) {
	if len(b) < 4 || (len(b)-4)%8 != 0 || binary.LittleEndian.Uint32(b) != aclVersion {
		return nil, errors.New("unsupported ACL format")
	}

	var a acl
	for b = b[4:]; len(b) > 0; b = b[8:] {
		a = append(a, aclEntry{
			tag:  binary.LittleEndian.Uint16(b),
			perm: binary.LittleEndian.Uint16(b[2:]),
			id:   binary.LittleEndian.Uint32(b[4:]),
		})
	}

	return a, nil
}

// encode is the inverse of parseACL.
func (a acl) encode() []byte {
	b := binary.LittleEndian.AppendUint32(nil, aclVersion)
	for _, e := range a {
		b = binary.LittleEndian.AppendUint16(b, e.tag)
		b = binary.LittleEndian.AppendUint16(b, e.perm)
		b = binary.LittleEndian.AppendUint32(b, e.id)
	}

	return b
}

// mask returns the ACL's mask, which limits the permissions of the owning group and of named users and groups. It
// returns 7 (no limit) if the ACL has no mask entry.
func (a acl) mask() uint16 {
	for _, e := range a {
		if e.tag == aclMask {
			return e.perm
		}
	}

	return 7
}

// perm returns the effective permissions of owner, owning group and others.
func (a acl) perm() fs.FileMode {
	var m fs.FileMode
	for _, e := range a {
		switch e.tag {
		case aclUserObj:
			m |= fs.FileMode(e.perm) << 6
		case aclGroupObj:
			m |= fs.FileMode(e.perm&a.mask()) << 3
		case aclOther:
			m |= fs.FileMode(e.perm)
		}
	}

	return m
}

// with returns a copy of the ACL that gives the owner, the owning group and others the permissions in perm. Named users
// and groups keep their effective permissions. If the mask must be widened for the owning group, their entries are
// first reduced to what the old mask allowed, so that they gain nothing.
func (a acl) with(perm fs.FileMode) acl {
	limit := a.mask()
	group := uint16(perm >> 3 & 7)
	grows := group&^limit != 0
	mask := group
	out := slices.Clone(a)

	for i, e := range out {
		switch e.tag {
		case aclUserObj:
			out[i].perm = uint16(perm >> 6 & 7)
		case aclGroupObj:
			out[i].perm = group
		case aclOther:
			out[i].perm = uint16(perm & 7)
		case aclUser, aclGroup:
			if grows {
				out[i].perm &= limit
				mask |= out[i].perm
			}
		}
	}

	maskIndex := slices.IndexFunc(out, func(e aclEntry) bool { return e.tag == aclMask })
	if grows && maskIndex >= 0 {
		out[maskIndex].perm = mask
	}

	return out
}

// statMode returns the permission bits that stat(2) reports for a file with this ACL. If the ACL has a mask, the group
// bits show the mask instead of the owning group's permissions.
func (a acl) statMode() fs.FileMode {
	for _, e := range a {
		if e.tag == aclMask {
			return a.perm()&^0o070 | fs.FileMode(e.perm)<<3
		}
	}

	return a.perm()
}
