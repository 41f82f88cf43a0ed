# The base with the component `tls`. ../../README.md shows an overlay that combines several.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ticketing
resources:
  - ../../base
components:
  - ../../components/tls
transformers:
  - ../../transformers/certificate-names
