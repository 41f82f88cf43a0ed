# Three nodes of ticketing. ../README.md lists what must exist first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ticketing
labels:
  - pairs:
      app.kubernetes.io/name: ticketing
      app.kubernetes.io/part-of: ticketing
resources:
  - namespace.yaml
  - service-account.yaml
  - services.yaml
  - pod-services.yaml
  - stateful-set.yaml
  - disruption-budget.yaml
  - network-policy.yaml
images:
  - name: ticketing
    newName: ticketing
    newTag: local
