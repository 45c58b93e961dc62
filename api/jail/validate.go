package jail

import (
	"fmt"
	"net/netip"
	"path"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tlspu/keel/api/document"
)

// A validator collects the problems of a document, and implements the checks that all kinds share. The rules for each
// part of a document are methods of a separate type that embeds validator, such as specValidator.
type validator struct{ problems document.Problems }

func (v *validator) fail(code document.Code, path document.Path, value, reason string) {
	v.problems = append(v.problems, document.Problem{Code: code, Path: path, Value: value, Reason: reason})
}

// check records err as a problem, unless it is nil.
func (v *validator) check(code document.Code, path document.Path, value string, err error) {
	if err != nil {
		v.fail(code, path, value, err.Error())
	}
}

// head validates the fields that all kinds share.
func (v *validator) head(apiVersion, kind, want string, m Metadata) {
	if apiVersion != APIVersion {
		v.fail(WrongKind, document.Path{"apiVersion"}, apiVersion, "must be "+APIVersion)
	}
	if kind != want {
		v.fail(WrongKind, document.Path{"kind"}, kind, "must be "+want)
	}

	v.check(BadName, document.Path{"metadata", "name"}, m.Name, CheckName(m.Name))
}

// Validate returns all problems of the Jail. It also works on a Jail that was not read from a document, such as a
// stored record.
func (j *Jail) Validate() document.Problems {
	v := &validator{}
	v.head(j.APIVersion, j.Kind, Kind, j.Metadata)

	n := j.Spec.Network
	if n.Address != "" {
		v.check(BadAddress, document.Path{"spec", "network", "address"}, n.Address, CheckAddress(n.Address))
	} else if n.Bridge != "" && n.Bridge != DefaultBridge {
		v.fail(
			BadAddress,
			document.Path{"spec", "network", "address"},
			"",
			"is required on a bridge other than "+DefaultBridge,
		)
	}

	specValidator{v}.workload(document.Path{"spec"}, &j.Spec)
	networkValidator{v}.accessSize(document.Path{"spec", "network"}, j.Access())

	return v.problems
}

// The range of resources.pids. The container runtime needs a few threads to start, and Linux has at most 2^22 PIDs.
const (
	minPIDs = 16
	maxPIDs = 1 << 22
)

// maxName is the maximum length of a name.
const maxName = 63

// CheckName checks the name of a jail or a volume. The rules are strict because the name becomes part of the names of
// datasets, network interfaces and files. The error message has no subject, so the caller should put the name in front
// of it.
func CheckName(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("is empty: specify a name of lower case letters, digits and hyphens")
	case len(name) > maxName:
		return fmt.Errorf("is longer than %d characters", maxName)
	case !only(name, lower+digits+"-"):
		return fmt.Errorf("may only contain lower case letters, digits and hyphens")
	case name[0] == '-' || name[len(name)-1] == '-':
		return fmt.Errorf("must begin and end with a letter or a digit")
	}

	return nil
}

// Characters in names.
const (
	lower  = "abcdefghijklmnopqrstuvwxyz"
	digits = "0123456789"
)

// only reports whether a string consists only of characters from the given set.
func only(s, set string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return !strings.ContainsRune(set, r) }) < 0
}

// IsBaseImage reports whether an image name refers to a root file system on the host (base/NAME), rather than to an OCI
// image.
func IsBaseImage(image string) bool { return strings.HasPrefix(image, "base/") }

// CheckImage checks that image is an OCI image reference or the name of a base image. The error message has no subject,
// so the caller should put the name in front of it.
func CheckImage(image string) error {
	rest, ok := strings.CutPrefix(image, "base/")
	if !ok {
		if len(image) <= 512 && matches(referencePattern, image) {
			return nil
		}
		return fmt.Errorf("must be an image reference such as docker.io/library/nginx:1.27, or begin with base/")
	}

	for segment := range strings.SplitSeq(rest, "/") {
		special := segment == "" || segment == "." || segment == ".."
		if special || !only(segment, lower+strings.ToUpper(lower)+digits+"-.") {
			return fmt.Errorf("may only contain letters, digits, hyphens and dots between its slashes")
		}
	}

	return nil
}

// maxCommand is the maximum size of a command, in bytes. Without this limit, a small document could use YAML aliases to
// declare a command that is too large for a stored record.
const maxCommand = 64 << 10

func (sv specValidator) command(at document.Path, argv []string) {
	if len(argv) == 0 {
		sv.fail(BadCommand, at, "", "is empty: give the program and its arguments")
		return
	}

	if argv[0] == "" {
		sv.fail(BadCommand, at.Item(0), "", "must name a program")
	}

	sv.arguments(at, argv)
}

func (sv specValidator) arguments(at document.Path, argv []string) {
	size := 0
	for i, arg := range argv {
		size += len(arg) + 1
		if strings.ContainsRune(arg, 0) {
			sv.fail(BadCommand, at.Item(i), arg, "must not contain a NUL character")
		}
	}

	if size > maxCommand {
		sv.fail(
			BadCommand,
			at,
			"",
			fmt.Sprintf("is longer than %d KiB in total: move long arguments into a file in the image", maxCommand>>10),
		)
	}
}

// checkBridge checks that a bridge is named keel followed by one to four digits, which fits into the name of a network
// interface.
func checkBridge(bridge string) error {
	number, ok := strings.CutPrefix(bridge, "keel")
	if !ok || len(number) < 1 || len(number) > 4 || !only(number, digits) {
		return fmt.Errorf("must be keel followed by one to four digits, such as keel0")
	}

	return nil
}

// Gateway returns the first usable address in p's network, with p's prefix length. For 10.0.60.5/24, that is
// 10.0.60.1/24. The bridge has this address, and the jails on the bridge use it as their gateway.
func Gateway(p netip.Prefix) netip.Prefix {
	return netip.PrefixFrom(p.Masked().Addr().Next(), p.Bits())
}

// CheckAddress checks a jail's IPv4 address and prefix length, such as 10.0.60.5/24. The error message has no subject,
// so the caller should put the address in front of it.
func CheckAddress(text string) error {
	p, err := netip.ParsePrefix(text)
	switch {
	case err != nil:
		return fmt.Errorf("must be an IPv4 address with its prefix length, such as 10.0.60.5/24")
	case !p.Addr().Is4():
		return fmt.Errorf("is an IPv6 address, and jails have only IPv4: choose one such as 10.0.60.5/24")
	case !unicast(p.Addr()):
		return fmt.Errorf("is not a usable unicast address: choose one in a private network, such as 10.0.60.5/24")
	case !unicast(Gateway(p).Addr()):
		return fmt.Errorf(
			"has a prefix length that is too short: the gateway of %v would be %v, which no host can have",
			p.Masked(), Gateway(p).Addr())
	case p.Addr() == p.Masked().Addr():
		return fmt.Errorf("is the network's own address: choose another address in %v", p.Masked())
	case p.Addr() == broadcast(p):
		return fmt.Errorf("is the broadcast address: choose another address in %v", p.Masked())
	case p.Addr() == Gateway(p).Addr():
		return fmt.Errorf("is the gateway address of the bridge: choose another address in %v", p.Masked())
	}

	return nil
}

// unicast reports whether other machines could reach a host at an IPv4 address. That excludes 0.0.0.0/8, loopback
// addresses, and the multicast and reserved addresses from 224.0.0.0 up.
func unicast(a netip.Addr) bool {
	first := a.As4()[0]
	return first != 0 && first != 127 && first < 224
}

// broadcast returns the last address of an IPv4 network.
func broadcast(p netip.Prefix) netip.Addr {
	a := p.Masked().Addr().As4()
	for bit := p.Bits(); bit < 32; bit++ {
		a[bit/8] |= 0x80 >> (bit % 8)
	}

	return netip.AddrFrom4(a)
}

// CheckMountPath returns an error if a volume must not be mounted at p.
func CheckMountPath(p string) error {
	switch {
	case !strings.HasPrefix(p, "/"):
		return fmt.Errorf("must be an absolute path inside the jail")
	case p == "/":
		return fmt.Errorf("is the jail's root: choose a path below it, such as /data")
	case path.Clean(p) != p:
		return fmt.Errorf("must be a clean path, without .., ., repeated slashes or a trailing slash")
	case strings.ContainsFunc(p, unicode.IsControl), !utf8.ValidString(p):
		return fmt.Errorf("must be UTF-8 text without control characters")
	case within(p, "/dev"):
		return fmt.Errorf("is below /dev, which the host provides")
	}

	return nil
}

func checkHostPath(p string) error {
	if within(p, "/dev/shm") { // allow /dev/shm, which is an ordinary tmpfs
		p = strings.TrimPrefix(p, "/dev")
	}

	if p != "/" && CheckMountPath(p) != nil {
		return fmt.Errorf("must be a clean absolute path outside /dev")
	}

	return nil
}

// IsPlainPath reports whether a path consists only of ASCII letters, digits, slashes, hyphens, dots and underscores.
func IsPlainPath(p string) bool { return only(p, lower+strings.ToUpper(lower)+digits+"/-._") }

// within reports whether a path is the given directory or lies below it.
func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, dir+"/")
}
