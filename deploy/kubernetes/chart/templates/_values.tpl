{{/* Changes .spec, which is that of the stateful set, as .values say. Its output is not used. */}}
{{ define "ticketing.applyValues" }}
  {{ $pod := .spec.template.spec }}
  {{ $container := first $pod.containers }}
  {{ $settings := deepCopy .values.settings }}

  {{ set $container "image" .values.image }}
  {{ mergeOverwrite $container.resources .values.resources }}
  {{ mergeOverwrite (first .spec.volumeClaimTemplates).spec .values.volumeClaim }}
  {{ range $pod.volumes }}
    {{ if eq .name "secrets" }}{{ set .secret "secretName" $.values.secretName }}{{ end }}
  {{ end }}

  {{ with .values.tlsSecretName }}
    {{ $volume := dict "name" "tls" "secret" (dict "secretName" . "defaultMode" 0440) }}
    {{ $mount := dict "name" "tls" "mountPath" "/etc/ticketing/tls" "readOnly" true }}
    {{ set $pod "volumes" (append $pod.volumes $volume) }}
    {{ set $container "volumeMounts" (append $container.volumeMounts $mount) }}
    {{ merge $settings (dict "TLS_CERT" "/etc/ticketing/tls/tls.crt" "TLS_KEY" "/etc/ticketing/tls/tls.key") }}
  {{ end }}

  {{ $variables := list }}
  {{ range $container.env }}
    {{ if not (hasKey $settings .name) }}{{ $variables = append $variables . }}{{ end }}
  {{ end }}
  {{ range $name, $value := $settings }}
    {{/* toString would write a million as 1e+06. */}}
    {{ $text := kindIs "string" $value | ternary $value (toJson $value) }}
    {{ $variables = append $variables (dict "name" $name "value" $text) }}
  {{ end }}
  {{ set $container "env" $variables }}
  {{ mergeOverwrite $pod .values.pod }}
{{ end }}
