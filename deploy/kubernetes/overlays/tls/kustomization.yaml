# Clients and peers speak TLS; cert-manager, which must be installed, makes the certificates.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ticketing
resources:
  - ../../base
  - certificates.yaml
  - peer-certificates.yaml
patches:
  - path: stateful-set.yaml
