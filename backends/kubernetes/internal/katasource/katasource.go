// Package katasource extracts and validates the containerd drop-in that a kata.Ref points to. The source of a drop-in
// is one key of a ConfigMap or Secret.
//
// [Content] extracts the drop-in, and [Validate] and [CheckVersion] check it. [NodeConfig] wraps the drop-in for a
// rollout. The controller, the kata agent and keel rollout share this package, so that they agree on which content can
// be delivered.
package katasource

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/pelletier/go-toml/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/kata"
)

const (
	// MaxSize is the maximum size of the content in bytes.
	MaxSize = 256 << 10
	// MaxDelimiters limits how often the characters "[", "{", "." and "=" may occur in the content, in total. These
	// characters nest or assign values. With many more of them, TOML parsers, including containerd's, overflow their
	// stack or take too long.
	MaxDelimiters = 10_000
)

// NewObject returns an empty ConfigMap or Secret with the name and namespace from the reference.
func NewObject(ref kata.Ref) client.Object {
	objectMeta := metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name}
	if ref.Kind == kata.Secret {
		return &corev1.Secret{ObjectMeta: objectMeta}
	}

	return &corev1.ConfigMap{ObjectMeta: objectMeta}
}

// Content returns a copy of the value of a key in a ConfigMap or Secret. The result is nil only if the key does not
// exist: an empty value yields an empty slice.
func Content(obj client.Object, key string) []byte {
	var binary map[string][]byte
	switch o := obj.(type) {
	case *corev1.Secret:
		binary = o.Data
	case *corev1.ConfigMap:
		if text, ok := o.Data[key]; ok {
			return append([]byte{}, text...)
		}

		binary = o.BinaryData
	}

	if value, ok := binary[key]; ok {
		return append([]byte{}, value...)
	}

	return nil
}

// Validate returns an error if the content is not valid TOML, or exceeds MaxSize or MaxDelimiters. The error names the
// referenced ConfigMap or Secret, but never quotes the content, which may come from a Secret.
func Validate(ref kata.Ref, content []byte) error {
	if err := validate(content); err != nil {
		return fmt.Errorf("%s %s/%s, key %s: %w", ref.Kind, ref.Namespace, ref.Name, ref.Key, err)
	}
	return nil
}

func validate(content []byte) error {
	if len(content) > MaxSize {
		return fmt.Errorf("content has %d bytes, want at most %d", len(content), MaxSize)
	}

	delimiters := 0
	for _, c := range []byte("[{.=") {
		delimiters += bytes.Count(content, []byte{c})
	}

	if delimiters > MaxDelimiters {
		return fmt.Errorf("content is too complex: it has more than %d of the characters [ { . =", MaxDelimiters)
	}

	err := toml.Unmarshal(content, new(map[string]any))
	if syntax, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, column := syntax.Position()
		return fmt.Errorf("content is not valid TOML at line %d, column %d", line, column)
	}

	if err != nil {
		return errors.New("content is not valid TOML: check for a duplicate key or table")
	}

	return nil
}
