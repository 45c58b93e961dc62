package accounts

import (
	"cmp"
	"net/netip"
	"path"
	"slices"
	"strings"
)

// setting returns the first argument of a keyword for a user, or "" if it is not set or depends on the connection.
func (c SSHDConfig) setting(user, keyword string) string {
	args, err := c.effective(user, keyword)
	if err != nil || len(args) == 0 {
		return ""
	}

	return args[0]
}

// AllowsSessions reports whether a user can open a session at all. It returns false if MaxAuthTries or MaxSessions is
// 0.
func (c SSHDConfig) AllowsSessions(user string) bool {
	return c.setting(user, "MaxAuthTries") != "0" && c.setting(user, "MaxSessions") != "0"
}

// RejectsKey reports whether sshd rejects a key although it is in authorized_keys, because its algorithm is not
// accepted or RevokedKeys lists it. If the RevokedKeys file is unreadable, sshd rejects all keys. See sshd_config(5).
func (c SSHDConfig) RejectsKey(files Files, user string, key Key) bool {
	if list := c.setting(user, "RevokedKeys"); list != "" && list != "none" {
		revoked, err := files.Read(list, maxAccounts)
		if err != nil || strings.Contains(string(revoked), key.Blob) {
			return true
		}
	}

	accepted := cmp.Or(c.setting(user, "PubkeyAcceptedAlgorithms"), c.setting(user, "PubkeyAcceptedKeyTypes"))
	if accepted == "" || accepted[0] == '+' || accepted[0] == '^' || strings.Contains(key.Options, "cert-authority") {
		return false
	}

	algorithms := []string{key.Kind}
	if key.Kind == "ssh-rsa" {
		algorithms = []string{"rsa-sha2-256", "rsa-sha2-512"}
	}

	patterns, removes := strings.CutPrefix(accepted, "-")

	return !slices.ContainsFunc(algorithms, func(algorithm string) bool {
		isListed := slices.ContainsFunc(strings.Split(patterns, ","), func(pattern string) bool {
			matches, _ := path.Match(pattern, algorithm)
			return matches
		})

		return isListed != removes
	})
}

// ListensRemotely reports whether other machines can reach sshd. It returns false if every ListenAddress is a loopback
// address.
func (c SSHDConfig) ListensRemotely() bool {
	addresses := c.Values("ListenAddress")

	return len(addresses) == 0 || slices.ContainsFunc(addresses, func(text string) bool {
		plain, _ := netip.ParseAddr(text)
		withPort, _ := netip.ParseAddrPort(text)

		return !plain.IsLoopback() && !withPort.Addr().IsLoopback() && !strings.HasPrefix(text, "localhost")
	})
}
