package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/core/host"
)

// A settingsFile is Keel's YAML configuration file. Editing it preserves the comments and all other settings.
type settingsFile struct {
	path     string
	document yaml.Node
	sections map[string]map[string]any // the settings as first read; update does not change this map
}

func readSettings(path string) (*settingsFile, error) {
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	file := &settingsFile{path: path}
	if err := yaml.Unmarshal(data, &file.sections); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	// The YAML package drops the comments of a file that has only comments, so copy them into a new document.
	if file.sections == nil {
		comments := regexp.MustCompile(`(?m)^#.*`).FindAllString(string(data), -1)
		top := &yaml.Node{Kind: yaml.MappingNode, HeadComment: strings.Join(comments, "\n")}
		file.document = yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{top}}

		return file, nil
	}

	return file, yaml.Unmarshal(data, &file.document)
}

// text returns a string setting as it was when the file was read, or "" if it was not set.
func (f *settingsFile) text(section, key string) string {
	text, _ := f.sections[section][key].(string)

	return text
}

// update changes settings in one section, and saves the file. A value of "" leaves the setting unchanged, and nil
// removes the setting.
func (f *settingsFile) update(ctx context.Context, section string, values map[string]any) error {
	settings := valueOf(f.document.Content[0], section)

	switch settings.Kind {
	case yaml.MappingNode:
	case yaml.AliasNode:
		return fmt.Errorf("%s: section %s is a YAML alias, which this command cannot edit: "+
			"replace the alias with the settings themselves", f.path, section)
	default:
		*settings = yaml.Node{Kind: yaml.MappingNode}
	}

	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := set(settings, key, values[key]); err != nil {
			return err
		}
	}

	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)

	if err := encoder.Encode(&f.document); err != nil {
		return err
	}

	root, err := host.OpenTree("/")
	if err != nil {
		return err
	}

	defer root.Close() //nolint:errcheck // its writes are complete

	if _, err := root.Mkdir(filepath.Dir(f.path), 0o755); err != nil {
		return err
	}

	// Every keel command reads this file, so an existing file keeps its mode, and a new file is readable by all users.
	_, err = root.Put(ctx, f.path, bytes.NewReader(text.Bytes()), host.Attr{})

	return err
}

func set(mapping *yaml.Node, key string, value any) error {
	if value == "" {
		return nil
	}

	node := valueOf(mapping, key)
	if value == nil {
		at := slices.Index(mapping.Content, node)
		mapping.Content = slices.Delete(mapping.Content, at-1, at+1)

		return nil
	}

	comment := node.LineComment
	err := node.Encode(value)
	node.LineComment = comment

	return err
}

// valueOf returns the value node of a key in a mapping. It adds the key if it is missing.
func valueOf(mapping *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			return pair[1]
		}
	}

	value := new(yaml.Node)
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, value)

	return value
}
