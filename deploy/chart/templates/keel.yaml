{{- /* All objects come from the kustomizations in deploy/kubernetes, which "manifests" links to. */}}
{{- $namespace := .Release.Namespace }}
{{- if or (has $namespace (list "default" "5spot-system")) (hasPrefix "kube-" $namespace) }}
  {{- fail (printf "every node could read the Secrets in the namespace %s: use --namespace keel-system --create-namespace" $namespace) }}
{{- end }}
{{- if not (kindIs "string" (fromYaml (print "name: " $namespace)).name) }}
  {{- fail (printf "YAML does not read the namespace %s as a string: choose another name" $namespace) }}
{{- end }}

{{- $text := include "keel.load" (dict "files" .Files "dir" "manifests") }}
{{- if .Values.kata.enabled }}
  {{- $text = print $text (include "keel.load" (dict "files" .Files "dir" "manifests/kata")) }}
  {{- if .Values.kata.createNamespace }}
    {{- $text = print $text "\n---\n" (.Files.Get "manifests/kata/namespace.yaml") }}
  {{- end }}
{{- end }}
{{- if .Values.requireRollout }}
  {{- $text = print $text "\n---\n" (.Files.Get "manifests/require-rollout.yaml") }}
{{- end }}
{{- $workloads := dict "keel-node-agent" .Values.nodeAgent "keel-controlplane" .Values.controller "keel-kata-agent" .Values.kata }}

{{- range regexSplit "(?m)^---$" (replace "keel-system" $namespace $text) -1 }}
  {{- $object := fromYaml . }}
  {{- with $object.Error }}{{ fail . }}{{ end }}
  {{- if not $object }}{{ continue }}{{ end }}
  {{- /* Helm stores the release in this namespace, so the release cannot own it. */}}
  {{- if and (eq $object.kind "Namespace") (eq $object.metadata.name $namespace) }}{{ continue }}{{ end }}
  {{- if and (eq $object.kind "CustomResourceDefinition") (not $.Values.crds.install) }}{{ continue }}{{ end }}

  {{- /* Deleting these would delete the user's objects. The label selects all others. Their files have
    helm.sh/resource-policy, because an upgrade reads it from the live object, which kubectl may have replaced. */}}
  {{- if not (dig "annotations" "helm.sh/resource-policy" "" $object.metadata) }}
    {{- $_ := merge $object.metadata (dict "labels" (dict "app.kubernetes.io/instance" $.Release.Name)) }}
  {{- end }}
  {{- if eq $object.kind "DaemonSet" "Deployment" }}
    {{- include "keel.configure" (dict "root" $ "object" $object "values" (get $workloads $object.metadata.name)) }}
  {{- end }}
---
{{ toYaml $object }}
{{- end }}
