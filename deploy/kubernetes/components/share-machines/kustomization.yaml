# Lets nodes share a machine, for clusters with fewer machines than nodes. They are still spread
# evenly, but losing one machine can cost the quorum.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet, name: ticketing}
    patch: |-
      - op: replace
        path: /spec/template/spec/topologySpreadConstraints/0/minDomains
        value: 1
