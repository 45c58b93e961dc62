package accounts

import (
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
)

// MasterPasswd is the file that holds the password hashes on FreeBSD. See master.passwd(5).
const MasterPasswd = "/etc/master.passwd"

// pwLock is the prefix that pw lock adds to a hash. It prevents logins with a key too.
const pwLock = "*LOCKED*"

// UsesPW reports whether a machine is FreeBSD, which manages its accounts with pw(8).
func UsesPW(files Files) bool {
	_, err := files.Read(MasterPasswd, maxAccounts)

	return !host.IsMissing(err)
}

// WithoutLock removes the prefixes that disable the hash of a password.
func WithoutLock(hash string) string {
	return strings.TrimLeft(strings.TrimPrefix(hash, pwLock), "!*")
}

// masterPassword converts the fields of an entry of master.passwd(5) to a Password.
func masterPassword(fields []string) Password {
	hash := fields[1]

	p := Password{
		Usable:  strings.HasPrefix(hash, "$"),
		Empty:   hash == "",
		Locked:  strings.HasPrefix(hash, pwLock),
		Expires: unixTime(fields[6]),
	}

	if !p.Usable {
		p.Lapses = unixTime(fields[5])
	}

	return p
}

// unixTime parses a field in Unix seconds. It returns the zero time if the field is empty or 0.
func unixTime(field string) time.Time {
	if seconds, _ := strconv.ParseInt(field, 10, 64); seconds != 0 {
		return time.Unix(seconds, 0)
	}

	return time.Time{}
}
