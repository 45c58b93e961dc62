package accounts

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"regexp"
	"strings"
)

// A Key is one line of an authorized_keys file, see sshd(8).
type Key struct {
	Options string // with quotes, as written
	Kind    string // "ssh-ed25519"
	Blob    string // in base64
	Line    string // the whole line, trimmed
}

var keyKind = regexp.MustCompile(`^(ssh|rsa-sha2|ecdsa|sk-ssh|sk-ecdsa|webauthn-sk)-[A-Za-z0-9@.-]+$`)

// ParseKey splits a line as sshd does: options may contain whitespace in quotes.
func ParseKey(line string) (k Key, ok bool) {
	k.Line = strings.TrimLeft(strings.TrimRight(line, " \t\r\n"), " \t")
	rest := k.Line
	if word, _, _ := strings.Cut(strings.ReplaceAll(rest, "\t", " "), " "); !keyKind.MatchString(word) {
		end, quoted := 0, false
		for ; end < len(rest) && (quoted || rest[end] != ' ' && rest[end] != '\t'); end++ {
			if strings.HasPrefix(rest[end:], `\"`) {
				end++
			} else if rest[end] == '"' {
				quoted = !quoted
			}
		}
		end = min(end, len(rest))
		k.Options, rest = rest[:end], rest[end:]
	}
	words := strings.FieldsFunc(rest, func(r rune) bool { return r == ' ' || r == '\t' })
	if len(words) < 2 || !keyKind.MatchString(words[0]) {
		return Key{Line: k.Line}, false
	}
	k.Kind, k.Blob = strings.TrimPrefix(words[0], "webauthn-"), words[1]
	if k.Kind == "rsa-sha2-256" || k.Kind == "rsa-sha2-512" {
		k.Kind = "ssh-rsa" // sshd accepts signature algorithms as key types
	}
	return k, true
}

// Complete reports whether the blob is a well-formed key of the stated type (RFC 4253,
// section 6.6).
func (k Key) Complete() bool {
	blob, err := base64.StdEncoding.DecodeString(k.Blob)
	fields := 0
	for ; err == nil && len(blob) >= 4; fields++ {
		n := uint64(binary.BigEndian.Uint32(blob))
		if blob = blob[4:]; n > uint64(len(blob)) || fields == 0 && string(blob[:n]) != k.Kind {
			return false
		}
		blob = blob[n:]
	}
	return err == nil && fields > 1 && len(blob) == 0
}

// String returns kind and fingerprint, as ssh-keygen -l prints it.
func (k Key) String() string {
	blob, err := base64.StdEncoding.DecodeString(k.Blob)
	if k.Kind == "" || err != nil {
		return "an invalid key line"
	}
	sum := sha256.Sum256(blob)
	return k.Kind + " SHA256:" + base64.RawStdEncoding.EncodeToString(sum[:])
}

// keyOption matches the first option of a list, if sshd accepts it.
var keyOption = regexp.MustCompile(`(?i)^(?:restrict|cert-authority|(?:no-)?(?:(?:port|agent|x11)-forwarding|pty|user-rc|(?:touch|verify)-required)|` +
	`(?:(command|from|principals)="|environment="\w+=)(?:[^"\\]|\\+[^\\])*"|expiry-time="[0-9]{8}(?:[0-9]{4}|[0-9]{6})?Z?"|` +
	`(?:permitopen="[^"]+:|permitlisten="(?:[^"]+:)?)(?:\*|\w+)"|tunnel="(?:[0-9]+|any)")(?:,|$)`)

// ValidOptions reports whether sshd accepts the options. Otherwise it ignores the key.
func (k Key) ValidOptions() bool {
	seen := map[string]bool{}
	for rest := k.Options; rest != ""; {
		m := keyOption.FindStringSubmatch(rest)
		if m == nil || m[1] != "" && seen[strings.ToLower(m[1])] {
			return false
		}
		seen[strings.ToLower(m[1])], rest = true, rest[len(m[0]):]
	}
	return true
}
