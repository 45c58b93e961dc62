package conf

import (
	"regexp"
	"slices"
	"strings"
)

// Unrecognized names the directive that ParseSSHD returns for a line that sshd may reject.
const Unrecognized = "unrecognized"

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
)

var (
	sshdLine = regexp.MustCompile(`^([A-Za-z0-9]+)(?:[ \t]*=|[ \t])((?:[^"'\\#]|[^ \t"'\\]#+|"[^"\\]*"|'[^'\\]*')*?)(?:[ \t]#.*)?$`)
	sshdWord = regexp.MustCompile(`(?:[^ \t"']|"[^"]*"|'[^']*')+`)
)

// ParseSSHD returns the directives of an sshd_config(5) that affect listening ports and
// authorized keys. Commands and Match criteria are dropped because they may be sensitive.
// It never fails: a line that it cannot validate adds an Unrecognized directive.
func ParseSSHD(text string) ([]Directive, error) {
	var found []Directive
	for number, line := range rawLines(text) {
		if line = strings.Trim(line, " \t\r"); line == "" || line[0] == '#' {
			continue
		}
		add := func(name string, args ...string) {
			found = append(found, Directive{Line: number, Name: name, Args: args})
		}
		name, args := splitSSHD(line)
		if !validSSHD(name, args) {
			add(Unrecognized)
		}
		switch name {
		case "authorizedkeysfile", "pubkeyauthentication", "strictmodes", "port", "listenaddress":
			add(name, args...)
		case "match", "authorizedkeyscommand":
			if !slices.Equal(args, []string{"none"}) {
				add(name)
			}
		case Include:
			if args == nil {
				add(Include)
			} // unparsable, which the caller reports
			for _, pattern := range args {
				add(IncludeIfExists, pattern)
			}
		}
	}
	return found, nil
}

// splitSSHD returns the keyword and arguments of a line. args is nil if they are unparsable.
func splitSSHD(line string) (name string, args []string) {
	match := sshdLine.FindStringSubmatch(line)
	if match == nil {
		return strings.ToLower(FirstWord(strings.NewReplacer(`"`, "", "=", " ").Replace(line))), nil
	}
	for _, word := range sshdWord.FindAllString(match[2], -1) {
		if n := len(word); n > 1 && word[0] == word[n-1] && strings.Contains(`"'`, word[:1]) {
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
		return slices.Contains(Words("yes no prohibit-password without-password forced-commands-only"), value)
	case slices.Contains(Words(sshdFlags), name):
		return value == "yes" || value == "no"
	case slices.Contains(Words(sshdNumbers), name):
		n, ok := number(value, 65535)
		return ok && (n > 0 || name != "port")
	}
	return slices.Contains(Words(sshdOthers), name)
}
