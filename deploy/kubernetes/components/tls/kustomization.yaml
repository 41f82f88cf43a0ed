# TLS for clients and between nodes, with certificates from cert-manager. Outside the namespace
# `ticketing`, your overlay also needs ../../transformers/certificate-names.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - certificates.yaml
  - peer-certificates.yaml
patches:
  - path: stateful-set.yaml
