package naming

import (
	"net/netip"
	"os"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/host"
)

// ResolvConf returns the declared resolver configuration, or else that of the first host file
// with a name server that a jail can reach. It returns "" if there is none.
func ResolvConf(dns *apijail.DNSConfig, hostFiles []string) (string, error) {
	if dns != nil {
		text := "nameserver " + strings.Join(dns.Nameservers, "\nnameserver ") + "\n"
		if len(dns.Searches) > 0 {
			text += "search " + strings.Join(dns.Searches, " ") + "\n"
		}

		return text, nil
	}

	for _, file := range hostFiles {
		data, err := os.ReadFile(file)
		if err != nil && !host.IsMissing(err) {
			return "", err
		}

		servers, options := usableResolvConf(string(data))
		if servers != "" {
			return servers + options, nil
		}
	}

	return "", nil
}

// usableResolvConf returns the lines of a host's resolv.conf that also work in a jail.
func usableResolvConf(text string) (servers, options string) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}

		switch words[0] {
		case "nameserver":
			if addr, _ := netip.ParseAddr(words[1]); addr.Is4() && !addr.IsLoopback() {
				servers += "nameserver " + words[1] + "\n"
			}
		case "search", "domain", "options":
			options += strings.Join(words, " ") + "\n"
		}
	}

	return servers, options
}
