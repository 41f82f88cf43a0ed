# Beside the policy of the base: Prometheus reaches the metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ticketing-metrics
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ticketing
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: admin
          protocol: TCP
