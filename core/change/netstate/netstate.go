// Package netstate saves and restores the firewall and the network configuration of a running Linux kernel. Restoring
// files is not enough for that: rules remain loaded after their file is removed, and addresses outlive the daemon that
// set them.
//
// A transaction takes a Snapshot before a change. The transaction or the watchdog restores the snapshot in a rollback.
package netstate

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// A Snapshot is the firewall and network state of the kernel before a change. It is valid until the next boot.
//
// Each map holds settings by the name of their layer, such as "nftables" or "routes". A layer that could not be read is
// missing from the map, and is never restored.
type Snapshot struct {
	Firewall map[string]settings `json:"firewall,omitempty"`
	Network  map[string]settings `json:"network,omitempty"`
	// Left is the firewall as the change left it. It is nil until Seal.
	Left map[string]settings `json:"left,omitempty"`
}

// settings holds kernel network settings of one kind, such as all IPv4 routes. Each key is a text
// that identifies one setting.
type settings map[string]setting

// A setting is one firewall table, IP address or route. Add and Remove hold the input for a tool
// such as nft or ip that creates or deletes it. Either may be empty.
type setting struct {
	Add    string `json:"add,omitempty"`
	Remove string `json:"remove,omitempty"`
}

// A layer is one kind of setting, such as IPv4 routes. It has two commands: "list" prints all settings of the layer,
// and "load" reads changes from its standard input.
type layer struct {
	name  string
	list  string
	parse func(output string) (settings, error)
	load  string
}

// SaveFirewall reads the tables of nftables and iptables into s, unless an earlier call has done so.
func (s *Snapshot) SaveFirewall(ctx context.Context, run command.Runner) (err error) {
	if s.Firewall == nil {
		s.Firewall, err = readFirewall(ctx, run)
	}

	return err
}

// SaveNetwork reads the links, sysctls, addresses, routing rules and routes into s, unless an earlier call has done so.
func (s *Snapshot) SaveNetwork(ctx context.Context, run command.Runner) (err error) {
	if s.Network == nil {
		s.Network, err = readAll(ctx, run, networkLayers())
	}

	return err
}

// Or merges two snapshots, preferring the earlier one, s. It returns a copy of s that takes the
// network settings from later if s has none. If s is nil, it returns a copy of later.
func (s *Snapshot) Or(later *Snapshot) *Snapshot {
	both := *cmp.Or(s, later)
	if both.Network == nil {
		both.Network = later.Network
	}

	return &both
}

// Seal saves the firewall tables as they are right after a change. A rollback uses them to restore
// only the tables that the change modified, so rules that programs such as Docker add to other
// tables survive.
func (s *Snapshot) Seal(ctx context.Context, run command.Runner) {
	s.Left, _ = readFirewall(ctx, run) // if a layer is unreadable, a rollback restores all its tables
}

// Around calls rollBack, and also restores the kernel's firewall and network state from the
// snapshot. If s is nil, it only calls rollBack.
func (s *Snapshot) Around(ctx context.Context, run command.Runner, rollBack func()) error {
	if s == nil {
		rollBack()
		return nil
	}

	// Restore the firewall twice: first because rollBack may uninstall nft, and again because rollBack may load rules.
	// Only the second attempt reports errors.
	_ = s.restoreFirewall(ctx, run)

	rollBack()

	return errors.Join(s.restoreFirewall(ctx, run), s.restoreNetwork(ctx, run))
}

func (s *Snapshot) restoreFirewall(ctx context.Context, run command.Runner) error {
	now, err := readFirewall(ctx, run)

	for _, l := range firewallLayers() {
		before := s.Firewall[l.name]
		left := s.Left[l.name]

		if before == nil || now[l.name] == nil {
			continue
		}

		for _, table := range keysOf(before, now[l.name]) {
			found, exists := now[l.name][table]
			isOfOthers := exists && left != nil && left[table] == before[table]

			if found != before[table] && !isOfOthers {
				err = errors.Join(err, l.write(ctx, run, found.Remove+before[table].Add))
			}
		}
	}

	return err
}

// restoreNetwork returns the kernel's network settings, such as addresses and routes, to their
// state in the snapshot.
func (s *Snapshot) restoreNetwork(ctx context.Context, run command.Runner) (errs error) {
	// Without ip(8), all layers were read as empty. If the change has installed ip, the settings that appear now are not
	// new. With ip, there is always a link, and an empty layer such as the IPv6 routes really was empty.
	hadIP := len(s.Network["links"]) > 0

	// Read each layer only after the previous one is restored, because removing an address also
	// removes the routes that use it.
	for _, l := range networkLayers() {
		before, wasRead := s.Network[l.name]
		if !wasRead || (len(before) == 0 && !hadIP) {
			continue
		}

		now, err := l.read(ctx, run)
		errs = errors.Join(errs, err)

		for _, extra := range now.without(before) {
			_ = l.write(ctx, run, extra.Remove) // an earlier removal may have removed this setting too
		}

		now, err = l.read(ctx, run)
		errs = errors.Join(errs, err)

		for _, missing := range before.without(now) {
			errs = errors.Join(errs, l.write(ctx, run, missing.Add))
		}
	}

	return errs
}

// without returns the settings that are in s but not in the given set, sorted by key.
func (s settings) without(others settings) (rest []setting) {
	for _, key := range keysOf(s, nil) {
		if _, exists := others[key]; !exists {
			rest = append(rest, s[key])
		}
	}

	return rest
}

func keysOf(a, b settings) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)

	return slices.Compact(keys)
}

func readAll(ctx context.Context, run command.Runner, layers []layer) (all map[string]settings, errs error) {
	all = map[string]settings{}

	for _, l := range layers {
		found, err := l.read(ctx, run)
		if err == nil {
			all[l.name] = found
		}

		errs = errors.Join(errs, err)
	}

	return all, errs
}

// read returns the current settings of the layer. The result is empty if the layer's program is not installed.
func (l layer) read(ctx context.Context, run command.Runner) (settings, error) {
	const maxOutput = 16 << 20

	out, err := run.Run(ctx, command.Cmd{Argv: strings.Fields(l.list), Query: true, MaxOutput: maxOutput})

	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case len(out) == 0:
		return settings{}, nil
	default:
		return l.parse(string(out))
	}
}

func (l layer) write(ctx context.Context, run command.Runner, input string) (err error) {
	if input != "" {
		_, err = run.Run(ctx, command.Cmd{Argv: strings.Fields(l.load), Stdin: []byte(input + "\n"), Live: true})
	}

	return err
}

// plainArguments matches the arguments of a shell command, as long as they start no other command and redirect no
// output to a file.
const plainArguments = `( ([\w ./:,=@!<{}+-]|'[^']*'|"[^"$\x60\\]*"|\\.)*)?`

var (
	firewallCommand = regexp.MustCompile(`(/usr)?(/sbin/)?(nft|ip6?tables(-restore)?)` + plainArguments)
	networkCommand  = regexp.MustCompile(`(/usr)?(/s?bin/)?ip( -[46])? (address|addr|route|rule)` + plainArguments)
)

// Covers reports whether restoring the snapshot would completely undo a shell script. That is true
// if the script only changes firewall or network state that the snapshot contains, with commands
// such as nft -f or ip route add. s may be nil.
func (s *Snapshot) Covers(script string) bool {
	if s == nil || script == "" {
		return false
	}

	if len(s.Firewall) == len(firewallLayers()) {
		script = firewallCommand.ReplaceAllString(script, "")
	}
	if len(s.Network) == len(networkLayers()) && !dynamic.MatchString(script) {
		script = networkCommand.ReplaceAllString(script, "")
	}

	return strings.Trim(script, " \t\n;&|") == ""
}
