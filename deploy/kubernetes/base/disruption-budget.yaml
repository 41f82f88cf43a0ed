# Two of three are a quorum. `unhealthyPodEvictionPolicy` keeps its default: an election can make
# healthy voters unready for a moment, and with `AlwaysAllow` a drain could then evict them all.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ticketing
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ticketing
