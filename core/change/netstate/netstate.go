// Package netstate saves and restores the firewall and the network configuration of a running Linux kernel. Restoring
// files does not do that: rules stay loaded when their file is gone, and addresses outlive the daemon that set them.
package netstate

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// A Snapshot is the state of the kernel before a change. It is valid until the next boot. Each map has the settings
// of some layers, by their names. A layer that could not be read is missing, and is never restored.
type Snapshot struct {
	Firewall map[string]settings `json:"firewall,omitempty"`
	Network  map[string]settings `json:"network,omitempty"`
	// Left is the firewall as the change left it. It is nil until Seal.
	Left map[string]settings `json:"left,omitempty"`
}

// settings are the tables, addresses or routes of a layer, by a text that identifies each.
type settings map[string]setting

// A setting has the input with which the program of its layer makes it, and takes it away. Either may be empty.
type setting struct {
	Add    string `json:"add,omitempty"`
	Remove string `json:"remove,omitempty"`
}

// A layer is one kind of setting, with the commands that print all of them, and that read changes from their input.
type layer struct {
	name  string
	list  string
	parse func(output string) (settings, error)
	load  string
}

// SaveFirewall adds the tables of nftables and iptables, unless s has them already.
func (s *Snapshot) SaveFirewall(ctx context.Context, run command.Runner) (err error) {
	if s.Firewall == nil {
		s.Firewall, err = readFirewall(ctx, run)
	}

	return err
}

// SaveNetwork adds the links with their sysctls, addresses and routes, unless s has them already.
func (s *Snapshot) SaveNetwork(ctx context.Context, run command.Runner) (err error) {
	if s.Network == nil {
		s.Network, err = readAll(ctx, run, networkLayers())
	}

	return err
}

// Or returns a snapshot with what s has, and the rest from a later one. s may be nil.
func (s *Snapshot) Or(later *Snapshot) *Snapshot {
	both := *cmp.Or(s, later)
	if both.Network == nil {
		both.Network = later.Network
	}

	return &both
}

// Seal notes which tables the change has touched. The others then keep what programs such as Docker add later.
func (s *Snapshot) Seal(ctx context.Context, run command.Runner) {
	s.Left, _ = readFirewall(ctx, run) // all tables of an unreadable layer count as touched
}

// Around calls rollBack, which restores files, packages and units, and returns the kernel to the snapshot. s may be nil.
func (s *Snapshot) Around(ctx context.Context, run command.Runner, rollBack func()) error {
	if s == nil {
		rollBack()
		return nil
	}

	// The rollback may remove nft with its package, or load rules again. The second attempt reports errors.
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

// restoreNetwork reads each layer only once the one below is restored, because routes go with their addresses.
func (s *Snapshot) restoreNetwork(ctx context.Context, run command.Runner) (errs error) {
	for _, l := range networkLayers() {
		before := s.Network[l.name]
		if len(before) == 0 {
			continue
		}

		now, err := l.read(ctx, run)
		errs = errors.Join(errs, err)

		for _, extra := range now.without(before) {
			_ = l.write(ctx, run, extra.Remove) // it may have gone with another
		}

		now, err = l.read(ctx, run)
		errs = errors.Join(errs, err)

		for _, missing := range before.without(now) {
			errs = errors.Join(errs, l.write(ctx, run, missing.Add))
		}
	}

	return errs
}

// without returns the settings that others lacks, in the order of their keys.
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

// read returns no settings if the program is not installed.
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

// plainArguments matches the rest of a shell command that starts no other, and writes no file.
const plainArguments = `( ([\w ./:,=@!<{}+-]|'[^']*'|"[^"$\x60\\]*"|\\.)*)?`

var (
	firewallCommand = regexp.MustCompile(`(/usr)?(/sbin/)?(nft|ip6?tables(-restore)?)` + plainArguments)
	networkCommand  = regexp.MustCompile(`(/usr)?(/s?bin/)?ip( -[46])? (address|addr|route|rule)` + plainArguments)
)

// Covers reports whether a shell script only runs commands such as nft -f, whose whole effect s reverts. s may be nil.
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
