{{/* keel.load prints the documents of the kustomization in .dir. */}}
{{- define "keel.load" }}
  {{- $path := printf "%s/kustomization.yaml" .dir }}
  {{- range (.files.Get $path | required (printf "the chart has no %s" $path) | fromYaml).resources }}
    {{- $path := printf "%s/%s" $.dir . }}
    {{- if hasSuffix ".yaml" . }}
      {{- $.files.Get $path | required (printf "the chart has no %s" $path) | printf "\n---\n%s" }}
    {{- else }}
      {{- include "keel.load" (dict "files" $.files "dir" $path) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- define "keel.image" }}
  {{- with .Values.image }}
    {{- .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ .tag | default $.Chart.AppVersion }}{{ end }}
  {{- end }}
{{- end }}

{{/* keel.configure modifies the workload .object according to its .values. */}}
{{- define "keel.configure" }}
  {{- $meta := .object.spec.template.metadata }}
  {{- $pod := .object.spec.template.spec }}
  {{- $container := first $pod.containers }}

  {{- $_ := set $container "image" (include "keel.image" .root) }}
  {{- with .root.Values.image.pullPolicy }}{{ $_ = set $container "imagePullPolicy" . }}{{ end }}
  {{- with .root.Values.imagePullSecrets }}{{ $_ = set $pod "imagePullSecrets" . }}{{ end }}
  {{- if hasKey .values "replicas" }}
    {{- /* A replica without a node of its own would stay pending. Without a cluster, no nodes are found. */}}
    {{- $nodes := len ((lookup "v1" "Node" "" "").items | default list) }}
    {{- $_ = set .object.spec "replicas" (min .values.replicas ($nodes | default .values.replicas)) }}
  {{- end }}
  {{- with .values.extraArgs }}{{ $_ = set $container "args" (concat $container.args .) }}{{ end }}
  {{- with .values.extraTolerations }}{{ $_ = set $pod "tolerations" (concat $pod.tolerations .) }}{{ end }}
  {{- with .values.nodeSelector }}{{ $_ = merge $pod.nodeSelector . }}{{ end }}
  {{- with .values.podAnnotations }}{{ $_ = merge $meta (dict "annotations" .) }}{{ end }}
  {{- with .values.podLabels }}{{ $_ = merge $meta.labels . }}{{ end }}
  {{- with .values.resources }}{{ $_ = mergeOverwrite $container.resources . }}{{ end }}

  {{- $extra := .values.extraEnv | default list }}
  {{- $server := .root.Values.apiServer }}
  {{- if and $server.host $pod.hostNetwork }}
    {{- $_ = set $pod "dnsPolicy" "Default" }}
    {{- $extra = append $extra (dict "name" "KUBERNETES_SERVICE_HOST" "value" $server.host) }}
    {{- $extra = append $extra (dict "name" "KUBERNETES_SERVICE_PORT" "value" (toString $server.port)) }}
  {{- end }}
  {{- range $new := $extra }}
    {{- $others := list }}
    {{- range $container.env }}{{ if ne .name $new.name }}{{ $others = append $others . }}{{ end }}{{ end }}
    {{- $_ = set $container "env" (append $others $new) }}
  {{- end }}
{{- end }}
