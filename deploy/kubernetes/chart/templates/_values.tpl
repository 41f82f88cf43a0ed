{{/* Changes .spec, which is that of the stateful set, as .values say. Its output is not used. */}}
{{ define "ticketing.applyValues" }}
  {{ $pod := .spec.template.spec }}
  {{ $container := first $pod.containers }}
  {{ $settings := deepCopy .values.settings }}

  {{ set .spec "replicas" (int .values.replicas) }}
  {{ $peers := list }}
  {{ range until (int .values.replicas) }}
    {{ $peers = append $peers (printf "ticketing-%d.ticketing-peers.$(POD_NAMESPACE).svc:5225" .) }}
  {{ end }}
  {{ range $container.env }}
    {{ if eq .name "CLUSTER_PEERS" }}{{ set . "value" (join "," $peers) }}{{ end }}
  {{ end }}

  {{/* After `--reuse-values`, the values that the previous chart did not have are missing. */}}
  {{ with .values.updateStrategy }}{{ set $.spec.updateStrategy "type" . }}{{ end }}
  {{ if hasKey .values "minReadySeconds" }}{{ set .spec "minReadySeconds" (int .values.minReadySeconds) }}{{ end }}
  {{ range $name, $value := .values.podLabels }}
    {{ if hasKey $.spec.selector.matchLabels $name }}{{ fail (printf "podLabels cannot set %s, which selects the pods" $name) }}{{ end }}
    {{ set $.spec.template.metadata.labels $name $value }}
  {{ end }}
  {{ with .values.podAnnotations }}{{ set $.spec.template.metadata "annotations" . }}{{ end }}
  {{ if .values.shareMachines }}{{ set (first $pod.topologySpreadConstraints) "minDomains" 1 }}{{ end }}

  {{ set $container "image" .values.image }}
  {{ mergeOverwrite $container.resources .values.resources }}
  {{ mergeOverwrite (first .spec.volumeClaimTemplates).spec .values.volumeClaim }}
  {{ range $pod.volumes }}
    {{ if eq .name "secrets" }}{{ set .secret "secretName" $.values.secretName }}{{ end }}
  {{ end }}

  {{ $tls := .values.tlsSecretName }}
  {{ $peerTls := .values.peerTlsSecretName }}
  {{ if .values.certManager }}
    {{ $tls = "ticketing-tls" }}
    {{ $peerTls = "ticketing-peer-tls" }}
  {{ end }}
  {{ range $name, $secret := dict "tls" $tls "peer-tls" $peerTls "identities" .values.identitiesSecretName }}
    {{ if $secret }}
      {{ $volume := dict "name" $name "secret" (dict "secretName" $secret "defaultMode" 0440) }}
      {{ $mount := dict "name" $name "mountPath" (print "/etc/ticketing/" $name) "readOnly" true }}
      {{ set $pod "volumes" (append $pod.volumes $volume) }}
      {{ set $container "volumeMounts" (append $container.volumeMounts $mount) }}
    {{ end }}
  {{ end }}
  {{ if .values.identitiesSecretName }}
    {{/* It takes the place of the auth token, because a server refuses to start with both. */}}
    {{ range $container.env }}
      {{ if eq .name "AUTH_TOKEN_FILE" }}
        {{ mergeOverwrite . (dict "name" "IDENTITIES_FILE" "value" "/etc/ticketing/identities/identities.toml") }}
      {{ end }}
    {{ end }}
  {{ end }}
  {{ if $tls }}
    {{ merge $settings (dict
      "TLS_CERT" "/etc/ticketing/tls/tls.crt"
      "TLS_KEY" "/etc/ticketing/tls/tls.key"
      "HTTP_BIND" "0.0.0.0:8225") }}
  {{ end }}
  {{ if $peerTls }}
    {{ merge $settings (dict
      "CLUSTER_PEER_TLS" "require"
      "CLUSTER_PEER_TLS_CERT" "/etc/ticketing/peer-tls/tls.crt"
      "CLUSTER_PEER_TLS_KEY" "/etc/ticketing/peer-tls/tls.key"
      "CLUSTER_PEER_TLS_CA" "/etc/ticketing/peer-tls/ca.crt") }}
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
