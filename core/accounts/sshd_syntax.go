package accounts

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/core/lazy/regexp"
)

// Keywords of OpenSSH 10 with Debian's patches, including deprecated ones.
const (
	sshdFlags = `challengeresponseauthentication debianbanner disableforwarding exposeauthinfo allowagentforwarding
gssapiauthentication gssapicleanupcredentials gssapikeyexchange gssapistorecredentialsonrekey gssapistrictacceptorcheck
hostbasedauthentication hostbasedusesnamefrompacketonly ignoreuserknownhosts kbdinteractiveauthentication
kerberosauthentication kerberosgetafstoken kerberosorlocalpasswd kerberosticketcleanup passwordauthentication
permitemptypasswords permittty permituserrc printlastlog printmotd pubkeyauthentication refuseconnection strictmodes
tcpkeepalive usedns usepam x11forwarding x11uselocalhost`
	sshdNumbers = `clientalivecountmax maxauthtries maxsessions port requiredrsasize x11displayoffset`
	sshdOthers  = `acceptenv addressfamily allowgroups allowstreamlocalforwarding allowtcpforwarding allowusers
authenticationmethods authorizedkeyscommand authorizedkeyscommanduser authorizedkeysfile authorizedprincipalscommand
authorizedprincipalscommanduser authorizedprincipalsfile banner casignaturealgorithms channeltimeout chrootdirectory
ciphers clientaliveinterval compression denygroups denyusers fingerprinthash forcecommand gatewayports
gssapikexalgorithms hostbasedacceptedalgorithms hostbasedacceptedkeytypes hostcertificate hostkey hostkeyagent
hostkeyalgorithms ignorerhosts include ipqos kexalgorithms keyregenerationinterval listenaddress logingracetime loglevel
logverbose macs match maxstartups modulifile pamservicename permitlisten permitopen permitrootlogin permittunnel
permituserenvironment persourcemaxstartups persourcenetblocksize persourcepenalties persourcepenaltyexemptlist pidfile
protocol pubkeyacceptedalgorithms pubkeyacceptedkeytypes pubkeyauthoptions rdomain rekeylimit revokedkeys
rhostsrsaauthentication rsaauthentication securitykeyprovider serverkeybits setenv sshdauthpath sshdsessionpath
streamlocalbindmask streamlocalbindunlink subsystem syslogfacility trustedusercakeys unusedconnectiontimeout uselogin
useprivilegeseparation versionaddendum xauthlocation`
	// sshdGlobal lists the keywords that sshd rejects inside a Match block.
	sshdGlobal = `addressfamily ciphers compression debianbanner fingerprinthash gssapicleanupcredentials hostcertificate hostkey
hostkeyagent hostkeyalgorithms kexalgorithms listenaddress logingracetime macs maxstartups modulifile permituserenvironment
pidfile port printlastlog printmotd strictmodes syslogfacility tcpkeepalive usedns usepam versionaddendum xauthlocation`
)

var (
	sshdLine = regexp.MustCompile(`^([A-Za-z0-9]+)(?:[ \t]*=|[ \t])((?:[^"'\\#]|[^ \t"'\\]#+|"[^"\\]*"|'[^'\\]*')*?)(?:[ \t]#.*)?$`)
	sshdWord = regexp.MustCompile(`(?:[^ \t"']|"[^"]*"|'[^']*')+`)
)

// splitSSHD returns the keyword and arguments of a line. The arguments are nil if they cannot be parsed.
func splitSSHD(line string) (name string, args []string) {
	match := sshdLine.FindStringSubmatch(line)
	if match == nil {
		separated := strings.NewReplacer(`"`, "", "=", " ", "\t", " ").Replace(line)
		name, _, _ = strings.Cut(separated, " ")
		return strings.ToLower(name), nil
	}

	for _, word := range sshdWord.FindAllString(match[2], -1) {
		n := len(word)
		quoted := n > 1 && word[0] == word[n-1] && strings.Contains(`"'`, word[:1])
		if quoted {
			word = word[1 : n-1]
		}

		args = append(args, word)
	}

	return strings.ToLower(match[1]), args
}

func validSSHD(name string, args []string) bool {
	value := strings.ToLower(strings.Join(args, " "))
	switch {
	case value == "":
		return false
	case name == "permitrootlogin":
		return slices.Contains(strings.Fields("yes no prohibit-password without-password forced-commands-only"), value)
	case slices.Contains(strings.Fields(sshdFlags), name):
		return value == "yes" || value == "no"
	case slices.Contains(strings.Fields(sshdNumbers), name):
		n, err := strconv.ParseUint(value, 10, 16)
		return err == nil && (n > 0 || name != "port")
	}

	return slices.Contains(strings.Fields(sshdOthers), name)
}
