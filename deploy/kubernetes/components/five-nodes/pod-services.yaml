# Continues ../../base/pod-services.yaml.
apiVersion: v1
kind: Service
metadata:
  name: ticketing-3
  labels:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/part-of: ticketing
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: ticketing-3
  ports:
    - {name: client, port: 5225, targetPort: client}
    - {name: api, port: 8225, targetPort: api}
---
apiVersion: v1
kind: Service
metadata:
  name: ticketing-4
  labels:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/part-of: ticketing
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: ticketing-4
  ports:
    - {name: client, port: 5225, targetPort: client}
    - {name: api, port: 8225, targetPort: api}
