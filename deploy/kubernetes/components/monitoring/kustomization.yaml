# Metrics, alerts and a dashboard. It needs the Prometheus operator, and a Prometheus in the
# namespace `monitoring`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - ../../../monitoring
  - pod-monitor.yaml
  - network-policy.yaml
