package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

const (
	configFile   = "/etc/keel/keel.yaml"
	agentSection = "jail-agent"
	agentUnit    = "keel-jail-agent.service"

	enabledTimers = "/etc/systemd/system/timers.target.wants/"
)

// A machine holds the changes that a recovery makes outside the project: the agent's settings, and the timer.
type machine struct {
	// isManaged is set if the agent is the host's own, under systemd. Nothing is changed otherwise.
	isManaged bool

	config  *config
	timer   string
	leftOut []string

	lacksAlerts bool // the original host has sent alerts, and this one does not
}

// newMachine plans the changes. The repository is the path of a local one, which the agent must be allowed to read.
func newMachine(b *bundle.Bundle, socket, repository string) (m machine, err error) {
	_, noSystemd := os.Stat("/run/systemd/system")
	m.isManaged = noSystemd == nil && socket == jailapi.Socket

	settings := bundle.Settings{}
	maps.Copy(settings, b.Settings)

	if allowed := settings["allow-backup-path"]; repository != "" && !rootfs.CoveredBy(repository, allowed) {
		settings["allow-backup-path"] = append(allowed, repository)
	}

	if b.HasTimer {
		m.timer = bundle.UpdateTimer(b.Directory)
	}

	m.config, err = planConfig(configFile, settings)
	if err != nil {
		return m, err
	}

	for _, name := range m.config.kept {
		m.leftOut = append(m.leftOut, fmt.Sprintf("the agent's %s, which has another value in %s", name, configFile))
	}

	if _, err := os.Lstat(enabledTimers + bundle.AlertTimer); err != nil && b.HasAlerts {
		m.lacksAlerts = true
		m.leftOut = append(m.leftOut, "the host's alerts")
	}

	if !m.isManaged {
		m.leftOut = append(m.leftOut, m.describe()...)
		m.config = &config{}
		m.timer = ""
	}

	return m, nil
}

func (m machine) describe() []string {
	if m.timer == "" {
		return m.config.added
	}

	return append(slices.Clip(m.config.added), m.timer)
}

// prepareAgent writes the settings, and makes the agent run with them.
func (m machine) prepareAgent(ctx context.Context) error {
	if !m.isManaged {
		return nil
	}

	if err := m.config.write(ctx); err != nil {
		return err
	}

	// The times also reveal settings that an interrupted run has written. Jails keep running during a restart.
	written, configErr := os.Stat(configFile)
	started, socketErr := os.Stat(jailapi.Socket)

	if configErr == nil && socketErr == nil && written.ModTime().After(started.ModTime()) {
		if err := systemctl(ctx, "restart", agentUnit); err != nil {
			return err
		}
	}

	return systemctl(ctx, "enable", "--now", agentUnit)
}

// setTimer enables or starts the timer, if there is one.
func (m machine) setTimer(ctx context.Context, verb string) error {
	if m.timer == "" {
		return nil
	}

	return systemctl(ctx, verb, m.timer)
}

func systemctl(ctx context.Context, args ...string) error {
	_, err := command.Exec{}.Run(ctx, command.Cmd{Argv: append([]string{"systemctl"}, args...), Timeout: 5 * time.Minute})

	return err
}

// A config is Keel's configuration file with the settings that it lacks. A setting that the file has keeps its value.
type config struct {
	file   string
	before []byte // nil if the file does not exist
	root   yaml.Node

	added        []string          // each as a line for the user
	kept         []string          // the names of the settings that differ from the backup
	certificates map[string]string // the content of new files, by path
}

func planConfig(file string, settings bundle.Settings) (*config, error) {
	before, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	c := &config{file: file, before: before, certificates: map[string]string{}}

	if yaml.Unmarshal(before, &c.root) != nil {
		return nil, fmt.Errorf("%s is not valid YAML: correct it", file)
	}

	if len(c.root.Content) == 0 {
		c.root = yaml.Node{Kind: yaml.DocumentNode, HeadComment: strings.TrimSpace(string(before)), Content: []*yaml.Node{{}}}
	}

	section := valueOf(c.root.Content[0], agentSection)

	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if len(settings[name]) > 0 {
			c.set(valueOf(section, name), name, settings[name])
		}
	}

	return c, nil
}

// valueOf returns the value of a key in a mapping. It adds the key if necessary, with a node that has no Kind.
func valueOf(mapping *yaml.Node, key string) *yaml.Node {
	if mapping.Kind == 0 || mapping.Tag == "!!null" {
		*mapping = yaml.Node{Kind: yaml.MappingNode}
	}

	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return mapping.Content[i+1]
		}
	}

	value := new(yaml.Node)
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, value)

	return value
}

func (c *config) set(node *yaml.Node, name string, values []string) {
	kind := bundle.KindOf(name)

	if node.Kind != 0 {
		if !hasValues(node, kind, values) {
			c.kept = append(c.kept, name)
		}

		return
	}

	if kind == bundle.Certificates {
		file := path.Join(path.Dir(c.file), name+".pem")
		c.certificates[file] = values[0]
		values = []string{file}
	}

	*node = yaml.Node{Kind: yaml.ScalarNode, Value: values[0]}

	if kind == bundle.List {
		*node = yaml.Node{Kind: yaml.SequenceNode}

		for _, value := range values {
			node.Content = append(node.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: value})
		}
	}

	c.added = append(c.added, fmt.Sprintf("%s: %s, in %s", name, strings.Join(values, ", "), c.file))
}

func hasValues(node *yaml.Node, kind bundle.SettingKind, values []string) bool {
	present := []string{node.Value}
	for _, item := range node.Content {
		present = append(present, item.Value)
	}

	if kind == bundle.Certificates {
		content, _ := os.ReadFile(node.Value) // an unreadable file is reported as another value
		present = []string{string(content)}
	}

	return !slices.ContainsFunc(values, func(value string) bool { return !slices.Contains(present, value) })
}

func (c *config) write(ctx context.Context) error {
	if len(c.added) == 0 {
		return nil
	}

	files, err := host.OpenTree("/")
	if err != nil {
		return err
	}
	defer files.Close() //nolint:errcheck // writes were synced

	attr := host.Attr{Fresh: 0o644, Parents: 0o755}

	for file, content := range c.certificates {
		if existing, err := os.ReadFile(file); err == nil && string(existing) != content {
			return fmt.Errorf("%s exists, and differs from the backup: move it away", file)
		}

		if _, err := files.Own().Put(ctx, file, strings.NewReader(content), attr); err != nil {
			return err
		}
	}

	var text bytes.Buffer

	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)

	if err := errors.Join(encoder.Encode(&c.root), encoder.Close()); err != nil {
		return err
	}

	attr.Base = c.before
	_, err = files.Own().Put(ctx, c.file, &text, attr)

	return err
}
