# With these values the chart gives the objects of the kustomize base, except the namespace. Their
# names are fixed, so a namespace has room for one release.

# Name with tag or digest.
image: ticketing:local

# The number of nodes. deploy/kubernetes/README.md says how to change it in a running cluster.
replicas: 3

# Lets nodes share a machine, for clusters with fewer machines than nodes. Losing one machine can then cost the quorum.
shareMachines: false

# With OnDelete, update.sh replaces the pods. With RollingUpdate, Kubernetes does, even while another pod is down.
updateStrategy: OnDelete

# How long update.sh lets a new pod run before it continues. Set it to 0 if all clients use the pods' services,
# ticketing-N.NAMESPACE.svc. Otherwise it must exceed the time for which they cache DNS answers.
minReadySeconds: 70

# The secret with auth-token, cluster-secret and admin-token. The chart does not make it.
secretName: ticketing

# A secret with identities.toml (docs/operations/IDENTITIES.md). Its tokens then replace auth-token.
identitiesSecretName: ""

# TLS for clients and between nodes, with certificates from cert-manager. It takes the place of the next two values.
certManager: false

# A secret with tls.crt and tls.key. With it, clients speak TLS.
tlsSecretName: ""

# A secret with tls.crt, tls.key and ca.crt. With it, the nodes require TLS of each other. A cluster
# that runs without needs one update with the setting `CLUSTER_PEER_TLS: allow` first.
peerTlsSecretName: ""

monitoring:
  # Lets Prometheus through the network policy, and adds a dashboard for Grafana's sidecar.
  enabled: false
  # The namespace in which Prometheus runs.
  namespace: monitoring
  # Also adds a PodMonitor and the alerts, which need the Prometheus operator.
  operator: true
  # The labels by which your Prometheus selects those objects, such as `release: kube-prometheus-stack`.
  labels: {}
  # The secret and key of a token that can only read, for the scrapes, such as `{name: ticketing-metrics, key: token}`.
  # Without one, all jobs share one alert. The token must not end with a newline.
  token: {}

# Variables of the server (docs/reference/SETTINGS.md).
# With TLS for clients, the HTTP API is on, and `HTTP_BIND: "off"`, with the quotes, turns it off.
# To turn it on behind a mesh instead, set `HTTP_BIND: 0.0.0.0:8225` and `ALLOW_PLAIN_HTTP: true`.
settings: {}

# Merged into the container's resources, such as `limits: {memory: 1Gi}`.
resources: {}

# Added to the metadata of the pods.
podLabels: {}
podAnnotations: {}

# Merged into the spec of the pods, such as nodeSelector, tolerations or imagePullSecrets.
pod: {}

# Merged into the spec of the volume claims, such as storageClassName.
volumeClaim: {}
