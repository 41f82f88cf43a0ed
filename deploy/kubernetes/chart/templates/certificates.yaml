{{- /* The issuers and certificates of the component `tls`, for this namespace. */}}
{{- if .Values.certManager }}
  {{- if or .Values.tlsSecretName .Values.peerTlsSecretName }}
    {{- fail "certManager makes its own secrets: turn it off, or unset tlsSecretName and peerTlsSecretName" }}
  {{- end }}
  {{- range $file := (.Files.Get "components/tls/kustomization.yaml" | fromYaml).resources }}
    {{- range $text := $.Files.Get (print "components/tls/" $file) | splitList "\n---\n" }}
      {{- $object := $text | replace ".ticketing.svc" (printf ".%s.svc" $.Release.Namespace) | fromYaml }}
      {{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
---
{{ toYaml $object }}
    {{- end }}
  {{- end }}
{{- end }}
