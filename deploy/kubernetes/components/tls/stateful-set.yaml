apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
spec:
  template:
    spec:
      containers:
        - name: ticketing
          env:
            - name: TLS_CERT
              value: /etc/ticketing/tls/tls.crt
            - name: TLS_KEY
              value: /etc/ticketing/tls/tls.key
            # Without TLS, the HTTP API would take tokens in plain text, so the base leaves it off.
            - name: HTTP_BIND
              value: 0.0.0.0:8225
            # A cluster that runs without TLS needs one update with `allow` first.
            - name: CLUSTER_PEER_TLS
              value: require
            - name: CLUSTER_PEER_TLS_CERT
              value: /etc/ticketing/peer-tls/tls.crt
            - name: CLUSTER_PEER_TLS_KEY
              value: /etc/ticketing/peer-tls/tls.key
            - name: CLUSTER_PEER_TLS_CA
              value: /etc/ticketing/peer-tls/ca.crt
          volumeMounts:
            - name: peer-tls
              mountPath: /etc/ticketing/peer-tls
              readOnly: true
            - name: tls
              mountPath: /etc/ticketing/tls
              readOnly: true
      volumes:
        - name: peer-tls
          secret:
            secretName: ticketing-peer-tls
            defaultMode: 0440
        - name: tls
          secret:
            secretName: ticketing-tls
            defaultMode: 0440
