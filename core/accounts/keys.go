package accounts

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// A Key is one line of an authorized_keys file, see sshd(8).
type Key struct {
	Options string // with quotes, as written
	Kind    string // "ssh-ed25519"
	Blob    string // in base64
	Line    string // the whole line, trimmed
}

var keyKind = regexp.MustCompile(`^(ssh|rsa-sha2|ecdsa|sk-ssh|sk-ecdsa|webauthn-sk)-[A-Za-z0-9@.-]+$`)

// ParseKey parses a line of authorized_keys as sshd does, so options may contain whitespace inside quotes. The result
// ok is false if the line has no key type followed by a key.
func ParseKey(line string) (k Key, ok bool) {
	k.Line = strings.TrimLeft(strings.TrimRight(line, " \t\r\n"), " \t")

	rest := k.Line
	firstWord, _, _ := strings.Cut(strings.ReplaceAll(rest, "\t", " "), " ")
	if !keyKind.MatchString(firstWord) {
		k.Options, rest = cutOptions(rest)
	}

	words := strings.FieldsFunc(rest, func(r rune) bool { return r == ' ' || r == '\t' })
	if len(words) < 2 || !keyKind.MatchString(words[0]) {
		return Key{Line: k.Line}, false
	}

	k.Kind = strings.TrimPrefix(words[0], "webauthn-")
	k.Blob = words[1]
	if k.Kind == "rsa-sha2-256" || k.Kind == "rsa-sha2-512" {
		k.Kind = "ssh-rsa" // sshd accepts signature algorithms as key types
	}

	return k, true
}

// cutOptions splits a line at its first whitespace outside quotes.
func cutOptions(line string) (options, rest string) {
	quoted := false
	for i := 0; i < len(line); i++ {
		isSpace := line[i] == ' ' || line[i] == '\t'

		switch {
		case isSpace && !quoted:
			return line[:i], line[i:]
		case strings.HasPrefix(line[i:], `\"`):
			i++
		case line[i] == '"':
			quoted = !quoted
		}
	}

	return line, ""
}

// Complete reports whether the blob is a well-formed key of the stated type (RFC 4253,
// section 6.6).
func (k Key) Complete() bool {
	blob, err := base64.StdEncoding.DecodeString(k.Blob)
	if err != nil {
		return false
	}

	// Each field is a length of four bytes and its data. The first names the key type.
	fields := 0
	for len(blob) >= 4 {
		length := uint64(binary.BigEndian.Uint32(blob))
		blob = blob[4:]
		if length > uint64(len(blob)) {
			return false
		}
		if fields == 0 && string(blob[:length]) != k.Kind {
			return false
		}

		blob = blob[length:]
		fields++
	}

	return fields > 1 && len(blob) == 0
}

// String returns the key's type and its fingerprint, in the form that ssh-keygen -l prints.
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

// ValidOptions reports whether sshd accepts the key's options. sshd ignores a key with invalid options.
func (k Key) ValidOptions() bool {
	seen := map[string]bool{}
	for rest := k.Options; rest != ""; {
		match := keyOption.FindStringSubmatch(rest)
		if match == nil {
			return false
		}

		unrepeatable := strings.ToLower(match[1])
		if unrepeatable != "" && seen[unrepeatable] {
			return false
		}

		option := strings.ToLower(strings.TrimSuffix(match[0], ","))
		name, value, _ := strings.Cut(option, "=")
		if !validOptionValue(name, strings.Trim(value, `"`)) {
			return false
		}

		seen[name] = true
		rest = rest[len(match[0]):]
	}

	return !seen["principals"] || seen["cert-authority"]
}

// expiryTime matches the value of the option expiry-time. Like strptime(3), it checks only the range of each field, and
// so accepts February 31.
var expiryTime = regexp.MustCompile(`^\d{4}(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])(([01]\d|2[0-3])[0-5]\d([0-5]\d|6[01])?)?z?$`)

// validOptionValue reports whether sshd accepts the value of an option that keyOption has matched. The name and the
// value must be in lower case.
func validOptionValue(name, value string) bool {
	switch name {
	case "from":
		return !slices.ContainsFunc(strings.Split(value, ","), invalidSource)
	case "expiry-time":
		return expiryTime.MatchString(value)
	case "permitopen", "permitlisten":
		port, err := strconv.Atoi(value[strings.LastIndex(value, ":")+1:])
		return err != nil || (port > 0 && port <= math.MaxUint16) // not a number: "*" or a service name
	}

	return true
}

// invalidSource reports whether one entry makes sshd reject the whole list in a key's from= option. That happens for an
// empty entry, and for a network whose prefix length does not fit its address, such as 10.0.0.1/8.
func invalidSource(entry string) bool {
	entry = strings.TrimPrefix(entry, "!")
	address, length, _ := strings.Cut(entry, "/")
	ip, ipErr := netip.ParseAddr(address)
	bits, bitsErr := strconv.ParseUint(length, 10, 8)

	if ipErr != nil || bitsErr != nil || bits > 128 {
		return entry == "" // anything else is a pattern
	}

	network, err := ip.Prefix(int(bits))
	return err != nil || network.Addr() != ip.WithZone("")
}
