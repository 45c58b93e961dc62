// Package crd derives schemas from Keel's CustomResourceDefinitions. Schemas provides them to keel explain, and
// EditorSchema builds the JSON Schema with which editors validate a NodeConfig.
package crd

import (
	"errors"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/deploy"
)

// Schemas returns the schema of each custom resource, together with the plural and short names that kubectl accepts.
func Schemas() []plugin.Schema {
	return []plugin.Schema{
		{Kind: "KataConfig", Aliases: []string{"kataconfigs", "kc"}, Load: loader(deploy.KataConfigCRD)},
		{Kind: "NodeConfig", Aliases: []string{"nodeconfigs", "nc"}, Load: loader(deploy.NodeConfigCRD)},
		{Kind: "NodeState", Aliases: []string{"nodestates", "nst"}, Load: loader(deploy.NodeStateCRD)},
		{Kind: "RolloutPolicy", Aliases: []string{"rolloutpolicies"}, Load: loader(deploy.RolloutPolicyCRD)},
	}
}

// definition is the part of a CustomResourceDefinition that holds its schema.
type definition struct {
	Spec struct {
		Versions []struct {
			Schema struct {
				OpenAPI map[string]any `yaml:"openAPIV3Schema"`
			} `yaml:"schema"`
		} `yaml:"versions"`
	} `yaml:"spec"`
}

func loader(manifest string) func() (map[string]any, error) {
	return func() (map[string]any, error) {
		var crd definition
		if err := yaml.Unmarshal([]byte(manifest), &crd); err != nil {
			return nil, err
		}

		if len(crd.Spec.Versions) != 1 {
			return nil, errors.New("the CustomResourceDefinition must have exactly one version")
		}

		schema := crd.Spec.Versions[0].Schema.OpenAPI
		if properties, ok := schema["properties"].(map[string]any); ok {
			properties["metadata"] = metadata()
		}

		return schema, nil
	}
}

// metadata returns the schema of the metadata fields that Keel uses. A CRD does not describe them, because the API
// server adds them to every custom resource.
func metadata() map[string]any {
	stringMap := func(description string) map[string]any {
		return map[string]any{
			"type":                 "object",
			"additionalProperties": map[string]any{"type": "string"},
			"description":          description,
		}
	}

	return map[string]any{
		"type":        "object",
		"description": "Standard Kubernetes object metadata. In a cluster, kubectl explain lists all of its fields.",
		"properties": map[string]any{
			"name":        map[string]any{"type": "string", "description": "The name, which is unique within the kind."},
			"labels":      stringMap("Keys and values by which objects can be selected."),
			"annotations": stringMap("Keys and values for tools, which are not used for selection."),
		},
	}
}
