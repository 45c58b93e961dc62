// Package katasource extracts and validates the containerd configuration that a kata.Ref
// points to. The controller and the kata agent share it, so they agree on what is deliverable.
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
	// MaxDelimiters limits the characters that nest or assign values. With many more, TOML
	// parsers, including containerd's, run out of stack or time.
	MaxDelimiters = 10_000
)

// NewObject returns an empty ConfigMap or Secret with the name and namespace of ref.
func NewObject(ref kata.Ref) client.Object {
	objectMeta := metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name}
	if ref.Kind == kata.Secret {
		return &corev1.Secret{ObjectMeta: objectMeta}
	}

	return &corev1.ConfigMap{ObjectMeta: objectMeta}
}

// Content returns the value of a key in a ConfigMap or Secret. The result is nil only if the
// key does not exist.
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

// Validate returns an error if containerd could not parse the content. The error never
// quotes the content, which may come from a Secret.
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
		return fmt.Errorf("content has more than %d of the characters [ { . =", MaxDelimiters)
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
