package conf

import (
	"encoding/base64"
	"errors"
	"net/netip"
	"strconv"
	"strings"
)

// WireGuard holds the interface settings and the peers from one wg-quick(8) configuration file.
type WireGuard struct {
	Addresses  []netip.Prefix
	ListenPort int // 0 if the kernel chooses the port
	MTU        int // 0 if not set
	// KeyFile is the file from which a hook such as PostUp loads the private key. InlineKey is set if the configuration
	// file itself contains the private key. The parser never keeps the key.
	KeyFile   string
	InlineKey bool
	// Commands is set if the file has hooks other than the one that loads KeyFile. Such hooks may add addresses and
	// peers that the file does not list.
	Commands bool
	Peers    []Peer
}

// A Peer is one peer section of a WireGuard configuration file.
type Peer struct {
	PublicKey  string
	Endpoint   string // host:port or [address]:port, "" for none
	AllowedIPs []netip.Prefix
	Keepalive  int // in seconds; 0 if keepalives are off
}

// ParseWireGuard parses a file of wg-quick(8). An error means that wg rejects the file.
func ParseWireGuard(text string) (w WireGuard, err error) {
	withoutComment := func(line string) string {
		before, _, _ := strings.Cut(line, "#")
		return before
	}

	for s := range sections(stripped(text, withoutComment)) {
		if ok := w.apply(s); !ok {
			return WireGuard{}, syntaxError(s.line, "not a valid wg-quick setting")
		}
	}

	seen := map[string]bool{}
	for _, p := range w.Peers {
		switch {
		case p.PublicKey == "":
			return WireGuard{}, errors.New("a [Peer] has no PublicKey")
		case seen[p.PublicKey]:
			return WireGuard{}, errors.New("two [Peer] sections have the same PublicKey")
		}

		seen[p.PublicKey] = true
	}

	return w, nil
}

// apply stores the setting from one line of the file in w, and reports whether the line is valid.
func (w *WireGuard) apply(s setting) (ok bool) {
	section := strings.ToLower(s.section)
	key := strings.ToLower(s.key)

	isHeader := key == "" && !s.assigned
	isHook := (strings.HasPrefix(key, "pre") && key != "presharedkey") || strings.HasPrefix(key, "post")

	switch {
	case isHeader && section == "peer":
		w.Peers = append(w.Peers, Peer{})
		return true
	case isHeader && section == "interface":
		return true
	case isHook:
		w.command(s.value)
		return true
	case section == "interface":
		return w.set(key, s.value)
	case section == "peer":
		return w.Peers[len(w.Peers)-1].set(key, s.value)
	}

	return false
}

func (w *WireGuard) set(key, value string) (ok bool) {
	switch key {
	case "address":
		more, ok := prefixes(value)
		w.Addresses = append(w.Addresses, more...)
		return ok
	case "listenport":
		w.ListenPort, ok = number(value, 65535)
	case "mtu":
		w.MTU, ok = number(value, 65535)
	case "privatekey":
		w.InlineKey = true
		ok = true
	case "dns", "table", "saveconfig", "fwmark":
		ok = true
	}

	return ok
}

// command examines the command of a hook such as PostUp. For "wg set %i private-key FILE", it stores FILE in w.KeyFile.
// For any other command, it only notes in w.Commands that the file runs commands.
func (w *WireGuard) command(line string) {
	words := Words(line)
	isSet := len(words) == 5 && words[0] == "wg" && words[1] == "set"
	if isSet && words[3] == "private-key" {
		w.KeyFile = words[4]
		return
	}

	w.Commands = true
}

func (p *Peer) set(key, value string) (ok bool) {
	switch key {
	case "publickey":
		raw, err := base64.StdEncoding.Strict().DecodeString(value)
		p.PublicKey = value
		ok = err == nil && len(raw) == 32
	case "presharedkey":
		ok = true
	case "endpoint":
		p.Endpoint = value
		ok = isEndpoint(value)
	case "allowedips":
		var more []netip.Prefix
		more, ok = prefixes(value)
		p.AllowedIPs = append(p.AllowedIPs, more...)
	case "persistentkeepalive":
		p.Keepalive, ok = number(value, 65535)
		if value == "off" {
			p.Keepalive = 0
			ok = true
		}
	}

	return ok
}

// isEndpoint reports whether s has the form host:port. An IPv6 address must be in brackets, because otherwise the last
// group of the address could be mistaken for the port.
func isEndpoint(s string) bool {
	at := strings.LastIndex(s, ":")
	if at <= 0 {
		return false
	}

	host := s[:at]
	if inner, bracketed := strings.CutPrefix(host, "["); bracketed {
		inner, closed := strings.CutSuffix(inner, "]")
		address, err := netip.ParseAddr(inner)
		if !closed || err != nil || !address.Is6() {
			return false
		}
	} else if strings.Contains(host, ":") {
		return false
	}

	port, ok := number(s[at+1:], 65535)
	return ok && port > 0
}

// prefixes parses a comma-separated list of addresses. An address without a prefix length gets /32 or /128.
func prefixes(list string) (found []netip.Prefix, ok bool) {
	for word := range strings.SplitSeq(list, ",") {
		word = strings.Trim(word, Whitespace)
		if word == "" {
			continue
		}

		p, err := netip.ParsePrefix(word)
		if address, addressErr := netip.ParseAddr(word); addressErr == nil && address.Zone() == "" {
			p = netip.PrefixFrom(address, address.BitLen())
			err = nil
		}

		if err != nil {
			return nil, false
		}

		found = append(found, p)
	}

	return found, true
}

// number parses a decimal number from 0 to limit.
func number(s string, limit int) (int, bool) {
	n, err := strconv.ParseUint(s, 10, 31)
	return int(n), err == nil && int(n) <= limit
}
