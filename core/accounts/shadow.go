package accounts

import (
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/host"
)

// A Password is what shadow(5) says about an account, without the hash.
type Password struct {
	// Usable is set if the user has a password to log in with.
	Usable bool
	// Locked accounts cannot log in with a key either, unless sshd uses PAM.
	Locked bool
	// Expires is when the account ends, or zero.
	Expires time.Time
}

// Expired reports whether the account has ended.
func (p Password) Expired(now time.Time) bool {
	return !p.Expires.IsZero() && !now.Before(p.Expires)
}

// LoadPasswords reads /etc/shadow by user name. A missing file is empty.
func LoadPasswords(files Files) (map[string]Password, error) {
	const expiryField = 7

	text, err := files.Read("/etc/shadow", maxAccounts)
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	all := map[string]Password{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(line, ":")
		if _, seen := all[fields[0]]; seen || len(fields) <= expiryField {
			continue
		}

		hash := fields[1]
		p := Password{Usable: strings.HasPrefix(hash, "$"), Locked: strings.HasPrefix(hash, "!")}

		if days, err := strconv.ParseInt(fields[expiryField], 10, 32); err == nil && days >= 0 {
			p.Expires = time.Unix(days*24*60*60, 0)
		}

		all[fields[0]] = p
	}

	return all, nil
}
