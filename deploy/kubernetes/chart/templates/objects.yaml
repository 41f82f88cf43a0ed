{{- /* Each object of the base, with the labels that kustomize gives it. */}}
{{- $base := .Files.Get "base/kustomization.yaml" | fromYaml }}
{{- range $file := without $base.resources "namespace.yaml" }}
  {{- range $text := $.Files.Get (print "base/" $file) | splitList "\n---\n" }}
    {{- $object := fromYaml $text }}
    {{- $_ := merge $object.metadata (dict "namespace" $.Release.Namespace "labels" (first $base.labels).pairs) }}
    {{- if eq $object.kind "StatefulSet" }}
      {{- $_ := include "ticketing.applyValues" (dict "spec" $object.spec "values" $.Values) }}
    {{- end }}
---
{{ toYaml $object }}
  {{- end }}
{{- end }}
