package access

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/host"
)

// maxKeyFile limits an authorized_keys file, in bytes.
const maxKeyFile = 1 << 20

// Files gives read access to the files and directories of a host. A *host.View implements it.
type Files interface {
	accounts.DirFiles
	Stat(name string) (host.Info, error)
}

// A Source is the input of Read: the files of a host, either as they are now or as a planned change would leave them.
type Source struct {
	Files Files
	// KeyFiles reads the content of authorized_keys files. If it is nil, Files is used.
	KeyFiles accounts.Files
	// OnlyLogins omits the accounts without a shell, which are the majority. Root is always included.
	OnlyLogins bool
	// Now decides which accounts and keys have expired.
	Now time.Time

	// onlyKeysToRoot leaves out the keys of the accounts that cannot become root. Most of the time goes into those.
	onlyKeysToRoot bool
}

// Read returns the LoginPolicy of a host. It fails if an account file, or the configuration of sshd or sudo, is
// unreadable. An unreadable authorized_keys file is treated as having no keys.
func Read(from Source) (policy LoginPolicy, err error) {
	if from.KeyFiles == nil {
		from.KeyFiles = from.Files
	}

	policy = LoginPolicy{Name: hostname(from.Files), Accounts: map[string]Account{}, now: from.Now}
	policy.isFreeBSD = accounts.UsesPW(from.Files)

	policy.sshd, err = accounts.LoadSSHDConfig(from.Files)
	if err != nil {
		return policy, err
	}

	policy.rootRules, err = policy.readRootRules(from.Files)
	if err != nil {
		return policy, err
	}

	passwords, err := accounts.LoadPasswords(from.Files)
	if err != nil {
		return policy, err
	}

	users, err := accounts.Users().Load(from.Files)
	if err != nil {
		return policy, err
	}

	groups, err := accounts.Groups().Load(from.Files)
	if err != nil {
		return policy, err
	}

	trust := NewFileTrust(from.Files, policy.sshd)
	index := indexGroups(groups)

	for entry := range users.Entries() {
		if _, seen := policy.Accounts[entry[0]]; seen || len(entry) < 7 {
			continue
		}

		if uid, _ := accounts.Number(entry[2]); from.OnlyLogins && !accounts.IsShell(entry[6]) && uid != 0 {
			continue
		}

		account := newAccount(entry, index)
		account.Password = passwords[account.Name]

		// Whether su works on FreeBSD is not known before all accounts are read.
		if !from.onlyKeysToRoot || policy.isFreeBSD || policy.mayBecomeRoot(account) {
			account.Keys = policy.readKeys(from, trust, account)
		}

		policy.Accounts[account.Name] = account
	}

	policy.readPrograms(from.Files)

	nologin := "/etc/nologin"
	if policy.isFreeBSD {
		nologin = "/var/run/nologin"
	}

	_, err = from.Files.Stat(nologin)
	policy.onlyRoot = err == nil

	return policy, nil
}

// readKeys returns the lines of an account's authorized_keys files that sshd trusts.
func (p LoginPolicy) readKeys(from Source, trust FileTrust, a Account) (keys []string) {
	for _, file := range p.keyFiles(a) {
		text, err := from.KeyFiles.Read(file, maxKeyFile)
		if err == nil && trust.Distrusts(a, file) == nil {
			keys = append(keys, validKeys(string(text))...)
		}
	}

	return slices.DeleteFunc(keys, func(line string) bool {
		key, _ := accounts.ParseKey(line) // validKeys has parsed the line already
		return p.sshd.ForGroups(a.AllGroups()).RejectsKey(from.Files, a.Name, key)
	})
}

// SSHDProgram is the path of the SSH server. Every login needs this program, besides the user's shell.
const SSHDProgram = "/usr/sbin/sshd"

func (p *LoginPolicy) readPrograms(files Files) {
	required := map[string]fs.FileMode{SSHDProgram: 0o100}
	if p.isFreeBSD {
		required[suProgram] = fs.ModeSetuid
	}

	for program := range p.rootRules {
		required[program] = fs.ModeSetuid
	}

	for _, a := range p.Accounts {
		if path.IsAbs(a.Shell) {
			required[a.Shell] = 0o001
		}
	}

	p.programs = map[string]bool{}

	for name, mode := range required {
		info, err := files.Stat(name)
		p.programs[name] = err == nil && info.Mode()&mode != 0
	}
}

// sudoFiles makes a file appear empty if someone other than root can write to it, because sudo ignores such files.
type sudoFiles struct{ Files }

func (s sudoFiles) Read(name string, limit int64) ([]byte, error) {
	passwd, _ := s.Stat("/etc/passwd") // in a tree copied without ownership, this file's owner stands for root

	info, err := s.Stat(name)
	if err == nil && (info.Mode()&0o002 != 0 || (info.UID != 0 && info.UID != passwd.UID)) {
		return nil, nil
	}

	return s.Files.Read(name, limit)
}

// hostname returns the name in /etc/hostname, or "" if it is unknown. In that case, no sudo rule for a named host
// applies.
func hostname(files Files) string {
	const maxSize = 1 << 20

	text, _ := files.Read("/etc/hostname", maxSize)

	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 0 && words[0][0] != '#' {
			return words[0]
		}
	}

	return ""
}

// A groupIndex finds the groups of an account without a search through all groups.
type groupIndex struct {
	names    map[string]string   // the first name of each GID
	ofMember map[string][]string // the supplementary groups of each user
}

func indexGroups(groups accounts.List) groupIndex {
	index := groupIndex{names: map[string]string{}, ofMember: map[string][]string{}}

	for group := range groups.Entries() {
		if index.names[group[2]] == "" {
			index.names[group[2]] = group[0]
		}

		for _, member := range slices.Compact(slices.Sorted(slices.Values(accounts.Members(group)))) {
			index.ofMember[member] = append(index.ofMember[member], group[0])
		}
	}

	return index
}

func newAccount(entry []string, groups groupIndex) Account {
	a := Account{Name: entry[0], UID: -1, GID: -1, Home: path.Join("/", entry[5]), Shell: entry[6]}
	if uid, err := strconv.Atoi(entry[2]); err == nil {
		a.UID = uid
	}
	if gid, err := strconv.Atoi(entry[3]); err == nil {
		a.GID = gid
	}

	a.Primary = groups.names[entry[3]]
	a.Groups = groups.ofMember[a.Name]

	return a
}

// validKeys returns the lines of an authorized_keys file that sshd accepts.
func validKeys(text string) (keys []string) {
	for line := range strings.Lines(text) {
		line = strings.TrimLeft(strings.TrimRight(line, " \t\r\n"), " \t")
		if line == "" || line[0] == '#' {
			continue
		}

		if key, ok := accounts.ParseKey(line); ok && key.Complete() && key.ValidOptions() {
			keys = append(keys, key.Line)
		}
	}

	return keys
}
