{{- /* Each object of the base, with the labels that kustomize gives it. */}}
{{- $base := .Files.Get "base/kustomization.yaml" | fromYaml }}
{{- if not $base }}
  {{- fail "this copy of the chart has lost its symbolic links, as happens when Flux reads it from Git. Use the archive from `helm package`, or kustomize" }}
{{- end }}
{{- $metadata := dict "namespace" .Release.Namespace "labels" (first $base.labels).pairs }}
{{- range $file := without $base.resources "namespace.yaml" "pod-services.yaml" }}
  {{- range $text := $.Files.Get (print "base/" $file) | splitList "\n---\n" }}
    {{- $object := fromYaml $text }}
    {{- $_ := merge $object.metadata $metadata }}
    {{- if eq $object.kind "StatefulSet" }}
      {{- $_ := include "ticketing.applyValues" (dict "spec" $object.spec "values" $.Values) }}
    {{- end }}
---
{{ toYaml $object }}
  {{- end }}
{{- end }}

{{- /* The first pod's service is the pattern for all. */}}
{{- $pattern := .Files.Get "base/pod-services.yaml" | splitList "\n---\n" | first }}
{{- range until (int .Values.replicas) }}
  {{- $service := $pattern | replace "ticketing-0" (printf "ticketing-%d" .) | fromYaml }}
  {{- $_ := merge $service.metadata $metadata }}
---
{{ toYaml $service }}
{{- end }}
