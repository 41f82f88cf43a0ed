# Writes the namespace into the names in the certificates. List it under `transformers` in the overlay
# that sets the namespace. The component `tls` cannot do this, because components run before that is set.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - replacements.yaml
  - pod-services.yaml
