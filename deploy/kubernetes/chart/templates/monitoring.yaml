{{- /* The objects of the component `monitoring`. The defaults are repeated, because `--reuse-values` drops new ones. */}}
{{- $values := .Values.monitoring | default dict }}
{{- if $values.enabled }}
  {{- $policy := .Files.Get "components/monitoring/network-policy.yaml" | fromYaml }}
  {{- $source := first (first $policy.spec.ingress).from }}
  {{- $_ := set $source.namespaceSelector.matchLabels "kubernetes.io/metadata.name" (dig "namespace" "monitoring" $values) }}

  {{- $generator := first (.Files.Get "monitoring/kustomization.yaml" | fromYaml).configMapGenerator }}
  {{- $dashboard := dict "apiVersion" "v1" "kind" "ConfigMap"
    "metadata" (dict "name" $generator.name "labels" $generator.options.labels)
    "data" (dict "ticketing.json" (.Files.Get "monitoring/dashboard.json")) }}
  {{- $objects := list $policy $dashboard }}

  {{- if dig "operator" true $values }}
    {{- $monitor := .Files.Get "components/monitoring/pod-monitor.yaml" | fromYaml }}
    {{- with $values.token }}
      {{- $_ := set (first $monitor.spec.podMetricsEndpoints) "authorization" (dict "credentials" .) }}
    {{- end }}
    {{- $objects = concat $objects (list $monitor (.Files.Get "monitoring/alerts.yaml" | fromYaml)) }}
  {{- end }}

  {{- range $object := $objects }}
    {{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
    {{- with $values.labels }}{{ $_ := merge $object.metadata (dict "labels" .) }}{{ end }}
---
{{ toYaml $object }}
  {{- end }}
{{- end }}
