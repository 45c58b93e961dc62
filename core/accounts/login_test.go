package accounts_test

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/accounts"
)

// files has the content of a machine's files by path.
type files map[string]string

const unreadable = "\x00"

func (f files) Read(name string, _ int64) ([]byte, error) {
	switch text, exists := f[name]; {
	case !exists:
		return nil, fs.ErrNotExist
	case text == unreadable:
		return nil, fs.ErrPermission
	default:
		return []byte(text), nil
	}
}

func (f files) List(dir string) (names []string, err error) {
	if f[dir] == unreadable {
		return nil, fs.ErrPermission
	}

	for _, name := range slices.Sorted(maps.Keys(f)) {
		if path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}

	return names, nil
}

func sshd(t *testing.T, text string) accounts.SSHDConfig {
	t.Helper()

	config, err := accounts.LoadSSHDConfig(files{accounts.SSHDConfigFile: text})
	if err != nil {
		t.Fatal(err)
	}

	return config
}

func TestSSHDConfig_answersWhoMayLogIn(t *testing.T) {
	type config = accounts.SSHDConfig

	groups := []string{"ops", "sudo"}

	tests := []struct {
		question string
		ask      func(config) bool
		yes      []string
		no       []string
	}{{
		question: "ops may log in",
		ask:      func(c config) bool { return c.ForGroups(groups).CheckLogin("ops", 7, groups) == nil },
		yes: []string{
			"",
			"AllowUsers ann\nAllowUsers o?s@10.*",
			"AllowGroups sudo",
			"AllowGroups web\nAllowGroups sudo",
			"DenyUsers [o]ps",
			"PermitRootLogin no",
			"AuthenticationMethods publickey,password",
			"Match User ann\nDenyUsers *",
			"Match Group web\nDenyUsers *",
			"AllowUsers ann\nMatch Group sudo\nAllowUsers ops",
		},
		no: []string{
			"DenyUsers ann\nDenyUsers o*",
			"DenyUsers \"ann",
			"AllowUsers ann",
			"DenyGroups sudo",
			"DenyGroups web\nDenyGroups sudo",
			"DenyUsers ann ops",
			"DenyUsers ops@10.*",
			"DenyGroups web sudo",
			"AllowUsers ops@example.org@10.*",
			"Match all\nDenyUsers ops",
			"Match Group sudo User ops\nDenyUsers ops",
			"AllowGroups web",
			"AuthenticationMethods password\nAuthenticationMethods publickey",
			"AllowUsers ops\nMatch User ops\nAllowUsers ann",
			"AllowUsers ann\nMatch Address 10.*\nAllowUsers ops",
			"Match Address 10.*\nDenyUsers ops",
			"Match Group *,!web\nDenyUsers ops",
		},
	}, {
		question: "root may log in",
		ask:      func(c config) bool { return c.CheckLogin("root", 0, nil) == nil },
		yes:      []string{"", "PermitRootLogin yes\nPermitRootLogin no"},
		no:       []string{"PermitRootLogin No"},
	}, {
		question: "a password is enough for ops",
		ask:      func(c config) bool { return c.AcceptsPassword("ops", 7) },
		yes:      []string{""},
		no:       []string{"PasswordAuthentication no", "AuthenticationMethods publickey", "Match Host a\nPasswordAuthentication no"},
	}, {
		question: "a password is enough for root",
		ask:      func(c config) bool { return c.AcceptsPassword("root", 0) },
		yes:      []string{"PermitRootLogin yes"},
		no:       []string{""},
	}, {
		question: "a key is enough",
		ask:      func(c config) bool { return c.AcceptsKeyAlone("ops") },
		yes:      []string{"", "AuthenticationMethods password publickey"},
		no:       []string{"AuthenticationMethods publickey,password", "Match Host a\nAuthenticationMethods password"},
	}, {
		question: "ops may be confined",
		ask: func(c config) bool {
			possibly, _ := c.Confines("ops")
			return possibly
		},
		yes: []string{"ForceCommand /bin/audit", "ChrootDirectory /srv", "Match Host a\nForceCommand internal-sftp"},
		no:  []string{"", "Match User ann\nForceCommand internal-sftp"},
	}, {
		question: "ops is confined",
		ask: func(c config) bool {
			_, certainly := c.Confines("ops")
			return certainly
		},
		yes: []string{"ForceCommand internal-sftp", "ForceCommand /sbin/nologin", "ForceCommand /bin/false", "ChrootDirectory /srv"},
		no:  []string{"", "ForceCommand /bin/audit", "Match Host a\nForceCommand internal-sftp"},
	}, {
		question: "a locked account may use its key",
		ask:      func(c config) bool { return c.CheckAccount("ops", accounts.Password{Locked: true}, time.Now()) == nil },
		yes:      []string{"UsePAM yes"},
		no:       []string{"UsePAM no", "Port 22"},
	}, {
		question: "the answer depends on the connection",
		ask:      func(c config) bool { return c.DependsOnConnection("ops") },
		yes:      []string{"Match Host a\nPermitTTY no", "Match User *,!ann Host a\nPermitTTY no"},
		no:       []string{"Match User ops\nPermitTTY no", "Match User ann Host a\nPermitTTY no"},
	}, {
		question: "a command may supply keys",
		ask:      func(c config) bool { return c.HasKeysCommand("ops") },
		yes:      []string{"AuthorizedKeysCommand /bin/keys", "Match Host a\nAuthorizedKeysCommand /bin/keys"},
		no:       []string{""},
	}, {
		question: "sshd starts",
		ask:      func(c config) bool { return c.Unrecognized == nil },
		yes:      []string{"MaxAuthTries 10", "Match all\nPort 22"},
		no:       []string{"MaxAuthTries 1O", "Port 0", "Prot 22", "UsePAM on", "PermitRootLogin never", "Banner", "Match User a\nPort 22"},
	}}
	for _, tt := range tests {
		t.Run(tt.question, func(t *testing.T) {
			for want, texts := range map[bool][]string{true: tt.yes, false: tt.no} {
				for _, text := range texts {
					if got := tt.ask(sshd(t, text)); got != want {
						t.Errorf("%q: got %t", text, got)
					}
				}
			}
		})
	}
}

func TestLoadSSHDConfig_followsTheArgumentsOfTheService(t *testing.T) {
	config, err := accounts.LoadSSHDConfig(files{
		"/etc/default/ssh":                         `SSHD_OPTS="-p 2222 -oPermitRootLogin=no"`,
		"/etc/systemd/system/ssh.service.d/a.conf": "ExecStart=\nExecStart=sshd -f /etc/other $SSHD_OPTS",
		"/etc/other":                               "Port 23\nPermitRootLogin yes\nDenyUsers ann",
	})
	if err != nil {
		t.Fatal(err)
	}

	if ports := config.Ports(); !slices.Equal(ports, []string{"2222"}) {
		t.Errorf("got the ports %v", ports)
	}

	if config.CheckLogin("root", 0, nil) == nil || config.CheckLogin("ann", 7, nil) == nil {
		t.Error("-o or -f has no effect")
	}

	for title, want := range map[string]bool{
		"sshd -f /etc/other -oPermitRootLogin=no [listener]": true,
		"sshd -f /etc/other [listener]":                      false,
		"sshd -oPermitRootLogin=no [listener]":               false,
	} {
		if err := config.StartedWith(title); (err == nil) != want {
			t.Errorf("%s: got %v", title, err)
		}
	}
}

func TestLoad_takesNothingUnreadableForAbsent(t *testing.T) {
	for _, name := range []string{
		"/etc/shadow",
		"/etc/sudoers",
		"/etc/sudoers.d",
		"/etc/sudoers.d/ops",
		"/etc/default/ssh",
		"/etc/systemd/system/ssh.service.d",
		"/etc/ssh/sshd_config",
		"/etc/ssh/conf.d",
		"/etc/ssh/conf.d/a",
		"/etc/sysconfig/sshd",
		"/run/systemd/system/sshd.service.d",
		"/usr/lib/systemd/system/ssh.service.d",
	} {
		machine := files{"/etc/sudoers": "@includedir sudoers.d", accounts.SSHDConfigFile: "Include conf.d/*"}
		machine[name] = unreadable

		_, shadowErr := accounts.LoadPasswords(machine)
		_, sudoErr := accounts.LoadSudoers(machine)
		_, sshdErr := accounts.LoadSSHDConfig(machine)

		if shadowErr == nil && sudoErr == nil && sshdErr == nil {
			t.Errorf("%s is ignored", name)
		}
	}
}

func TestLoadPasswords(t *testing.T) {
	type state struct{ usable, locked, expired, lapsed bool }

	day100 := time.Unix(100*24*60*60, 0)

	for entry, want := range map[string]state{
		"$y$x:1:0:99999:7:::":         {usable: true},
		"!$y$x:1:0:99999:7:::":        {locked: true},
		"*:1::::::\nops:$y$x:1::::::": {},
		"*:1:::::101:":                {},
		"*:1:::::-1:":                 {},
		"*:1:::::100:":                {expired: true},
		"*:1:::::0:":                  {expired: true},
		":1::::::":                    {},
		"x:1::::::":                   {},
		"*:0::::::":                   {lapsed: true},
		"*:10:0:90::::":               {lapsed: true},
		"$y$x:0:0:1::1::":             {usable: true},
		"$y$x:10:0:80::::":            {usable: true},
		"$y$x:10:0:80::11::":          {usable: true},
		"$y$x:10:0:80::10::":          {usable: true, lapsed: true},
	} {
		passwords, err := accounts.LoadPasswords(files{"/etc/shadow": "ops:" + entry})
		if err != nil {
			t.Fatal(err)
		}

		p := passwords["ops"]
		if got := (state{p.Usable, p.Locked, p.Expired(day100), p.Lapsed(day100)}); got != want {
			t.Errorf("%q: got %+v, want %+v", entry, got, want)
		}

		if err := sshd(t, "UsePAM yes").CheckAccount("ops", p, day100); (err != nil) != want.expired {
			t.Errorf("%q: sshd's verdict is %v", entry, err)
		}
	}
}

func TestSudoers_Allows(t *testing.T) {
	type verdict struct{ somewhere, here, needsPassword bool }

	var (
		never        = verdict{}
		elsewhere    = verdict{somewhere: true}
		freely       = verdict{somewhere: true, here: true}
		withPassword = verdict{somewhere: true, here: true, needsPassword: true}
	)

	for text, want := range map[string]verdict{
		"ops ALL=(ALL:ALL) ALL":                       withPassword,
		"%sudo blog=(root) \\\n NOPASSWD: ALL":        freely,
		"ops ALL=NOPASSWD: ALL\n%sudo ALL=ALL":        withPassword,
		"Defaults !authenticate\nops ALL=ALL":         freely,
		"Defaults:ann !authenticate\nops ALL=ALL":     withPassword,
		"User_Alias A = ann, ops\nA ALL=ALL":          withPassword,
		"#include /etc/sudoers.d/ops.disabled":        withPassword,
		"ops shop=ALL":                                elsewhere,
		"Host_Alias H = bl*\nops ALL, !H = ALL":       elsewhere,
		"@includedir /etc/sudoers.d":                  never,
		"#ann,ops ALL=ALL":                            never,
		"ALL, !ops ALL=ALL":                           never,
		"%web ALL=ALL":                                never,
		"sudo ALL=ALL":                                never,
		"ops ALL=(postgres) ALL":                      never,
		"ops ALL=(rootless) ALL":                      never,
		"ops ALL=ALLOWED":                             never,
		"ops2 ALL=ALL":                                never,
		"Host_Alias A = ops\nA ALL=ALL":               never,
		"User_Alias A = ALL, !ops\nA ALL=ALL":         never,
		"User_Alias A = A\nA ALL=ALL":                 never,
		"User_Alias A=B\nUser_Alias B=ops\nA ALL=ALL": withPassword,
		"User_Alias A = ops\nALL, !A ALL=ALL":         never,
		"ops ALL=PASSWD: ALL":                         withPassword,
		"ops ALL=NOEXEC: ALL":                         withPassword,
		"ops ALL=(ALL) /bin/ls":                       never,
	} {
		sudoers, err := accounts.LoadSudoers(files{
			"/etc/sudoers":                text,
			"/etc/sudoers.d/ops.disabled": "ops ALL=ALL",
			"/etc/sudoers.d/ops~":         "ops ALL=ALL",
		})
		if err != nil {
			t.Fatal(err)
		}

		groups := []string{"sudo"}
		got := verdict{somewhere: sudoers.MayAllow("ops", groups)}
		got.here, got.needsPassword = sudoers.Allows("ops", groups, "Blog.example.org")

		if got != want {
			t.Errorf("%q: got %+v, want %+v", text, got, want)
		}
	}
}

func TestMergeKeys_leavesExactlyTheWantedKeys(t *testing.T) {
	const wanted = "restrict ssh-ed25519 AAAA"

	key, _ := accounts.ParseKey(wanted)

	for text, want := range map[string]string{
		"# ours":                         "# ours\n" + wanted + "\n",
		wanted + " laptop\n":             wanted + " laptop\n",
		"restrict ssh-ed25519 BBBB\n":    wanted + "\n",
		"restrict ssh-rsa AAAA\n":        wanted + "\n",
		wanted + "\n" + wanted + "\n":    wanted + "\n",
		"ssh-ed25519 AAAA\n":             wanted + "\n",
		wanted + "\nssh-ed25519 AAAA\n":  wanted + "\n",
		"a line that Keel cannot read\n": wanted + "\n",
	} {
		if got, _ := accounts.MergeKeys(text, []accounts.Key{key}); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestKey_ValidOptions(t *testing.T) {
	for options, want := range map[string]bool{
		`restrict,from="10.0.0.0/8,*.example.org"`: true,
		`cert-authority,principals="a"`:            true,
		`expiry-time="20301231",permitopen="a:80"`: true,
		`restricted`:               false,
		`command="a",command="b"`:  false,
		`principals="a"`:           false,
		`from="10.0.0.1/8"`:        false,
		`from="a,,b"`:              false,
		`expiry-time="20301301"`:   false,
		`permitopen="a:65536"`:     false,
		`permitopen="a:0"`:         false,
		`permitopen="[::1]:65536"`: false,
		`permitlisten="65536"`:     false,
		`from="a",FROM="b"`:        false,
		`from="a,!10.0.0.1/8"`:     false,
		`from="10.0.0.0/33"`:       false,
		`from=a`:                   false,
		`restrict,typo`:            false,
	} {
		if got := (accounts.Key{Options: options}).ValidOptions(); got != want {
			t.Errorf("%s: got %t", options, got)
		}
	}
}

func TestIsShell(t *testing.T) {
	for name := range strings.FieldsSeq("bash nologin false true sync git-shell sftp-server") {
		if got := accounts.IsShell("/usr/bin/" + name); got != (name == "bash") {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestLoadSSHDConfig_findsADenialAnywhere(t *testing.T) {
	const (
		units  = "/etc/systemd/system/"
		denies = "ExecStart=sshd -oDenyUsers=ops"
		admits = "ExecStart=sshd"
	)

	for _, machine := range []files{
		{"/etc/sysconfig/sshd": "OPTIONS=-oDenyUsers=ops", units + "sshd.service": "ExecStart=sshd $OPTIONS"},
		{"/etc/default/ssh": "SSHD_OPTS=\nexport SSHD_OPTS='-oUseDNS=no -oDenyUsers=ops'"},
		{units + "ssh.service": "ExecStart=sshd \\\n -Do DenyUsers=ops"},
		{units + "ssh.service": admits, units + "ssh.service.d/a.conf": denies},
		{units + "ssh.service.d/a.conf": admits, units + "ssh.service.d/b.conf": denies},
		{units + "ssh.service.d/a.conf": denies, units + "ssh.service.d/b.disabled": admits},
		{units + "ssh.service.d/a.conf": denies, "/run/systemd/system/ssh.service.d/a.conf": admits},
		{accounts.SSHDConfigFile: "Include d/*", "/etc/ssh/d/a": "", "/etc/ssh/d/b": "DenyUsers ops"},
		{accounts.SSHDConfigFile: "Include [!s]", "/etc/ssh/a": "DenyUsers ops"},
		{accounts.SSHDConfigFile: "Match User ops\nInclude a", "/etc/ssh/a": "DenyUsers *"},
		{accounts.SSHDConfigFile: "Match User ops\nInclude a", "/etc/ssh/a": "Match all\nDenyUsers *"},
	} {
		config, err := accounts.LoadSSHDConfig(machine)
		if err != nil || config.CheckLogin("ops", 7, nil) == nil || config.CheckLogin("ann", 8, nil) != nil {
			t.Errorf("%q: want only ops denied (%v)", machine, err)
		}
	}
}

func TestSource_takesNoNumberFromBehindAnUnreadableFile(t *testing.T) {
	id, err := accounts.Users().ID(files{"/etc/passwd": unreadable, "/usr/lib/passwd": "ops:x:7"}, "ops")
	if !errors.Is(err, fs.ErrPermission) {
		t.Errorf("got %d, %v", id, err)
	}
}

func TestSSHDConfig_Ports_listsAll(t *testing.T) {
	for want, machine := range map[string]files{
		"22":    {},
		"23 24": {accounts.SSHDConfigFile: "Port 23\nport=24"},
		"25 26": {"/etc/default/ssh": `SSHD_OPTS="-p25 -p 26"`},
	} {
		config, err := accounts.LoadSSHDConfig(machine)
		if got := strings.Join(config.Ports(), " "); got != want || err != nil {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}
