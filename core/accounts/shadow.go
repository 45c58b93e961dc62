package accounts

import (
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
)

// A Password is what shadow(5) or master.passwd(5) says about an account, without the hash.
type Password struct {
	// Usable is set if the user has a password to log in with.
	Usable bool
	// Empty is set if the password field is empty, so that no password is asked for.
	Empty bool
	// Locked is set if the password is locked. Such an account cannot log in with a key either, unless sshd uses PAM on
	// Linux.
	Locked bool
	// Expires is the time when the account expires, or zero if it never does.
	Expires time.Time
	// Lapses is the time from which the password is too old and the user cannot change it, or zero. From then on, PAM
	// rejects logins with a key too.
	Lapses time.Time
}

// Expired reports whether the account has expired.
func (p Password) Expired(now time.Time) bool {
	return !p.Expires.IsZero() && !now.Before(p.Expires)
}

// Lapsed reports whether the age of the password prevents a login.
func (p Password) Lapsed(now time.Time) bool {
	return !p.Lapses.IsZero() && !now.Before(p.Lapses)
}

// LoadPasswords reads /etc/shadow, or MasterPasswd on FreeBSD, and returns the entries by user name. A missing file is
// treated as empty.
func LoadPasswords(files Files) (map[string]Password, error) {
	file := "/etc/shadow"
	parse := shadowPassword

	if UsesPW(files) {
		file = MasterPasswd
		parse = masterPassword
	}

	text, err := files.Read(file, maxAccounts)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	all := map[string]Password{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(line, ":")
		if _, seen := all[fields[0]]; seen || len(fields) <= expiryField {
			continue
		}

		all[fields[0]] = parse(fields)
	}

	return all, nil
}

// expiryField is the index of the expiry date in shadow(5), which is the last field that Keel reads.
const expiryField = 7

// shadowPassword converts the fields of an entry of shadow(5) to a Password.
func shadowPassword(fields []string) Password {
	hash := fields[1]
	p := Password{Usable: strings.HasPrefix(hash, "$"), Empty: hash == "", Locked: strings.HasPrefix(hash, "!")}

	if expiry, ok := seconds(fields[expiryField]); ok {
		p.Expires = time.Unix(expiry, 0)
	}

	p.Lapses = lapse(fields, p.Usable)

	return p
}

// lapse returns when a user's password becomes so old that the user can no longer log in, or the
// zero time if that never happens. fields is the user's line of shadow(5).
func lapse(fields []string, usable bool) time.Time {
	changed, ages := seconds(fields[2])
	maximum, hasMaximum := seconds(fields[4])
	grace, hasGrace := seconds(fields[6])

	mustChangeNow := ages && changed == 0

	switch {
	case mustChangeNow && !usable:
		return time.Unix(0, 0)
	case mustChangeNow, !ages, !hasMaximum:
		return time.Time{}
	case !usable:
		return time.Unix(changed+maximum, 0)
	case hasGrace:
		return time.Unix(changed+maximum+grace, 0)
	}

	return time.Time{}
}

// seconds converts a field of shadow(5) from days to seconds. It returns false if the field is not set.
func seconds(field string) (int64, bool) {
	days, err := strconv.ParseInt(field, 10, 32)
	return days * 24 * 60 * 60, err == nil && days >= 0
}
