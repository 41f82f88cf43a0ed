apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: ticketing
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ticketing
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 10s
