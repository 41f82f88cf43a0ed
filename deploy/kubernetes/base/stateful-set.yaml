apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
spec:
  serviceName: ticketing-peers
  replicas: 3
  # A cluster is bootstrapped only when all of its members are there, so none may wait for another.
  podManagementPolicy: Parallel
  # A rolling update would stop a second pod while one is down. So a change replaces no running pod
  # by itself: apply it through ../update.sh.
  updateStrategy:
    type: OnDelete
  # update.sh waits this long after each pod, for clients that use the names in ticketing-peers: CoreDNS and
  # the JVM each cache a pod's old address for 30 s. Set it to 0 if all clients use pod-services.yaml.
  minReadySeconds: 70
  # The volumes are the locks. They go when an operator deletes them, never with the set.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: ticketing
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ticketing
    spec:
      serviceAccountName: ticketing
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A node stops within 10 s; the hook below comes before.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Two nodes that fail together are a lost quorum. So each has a machine of its own,
      # and a zone of its own where possible.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          # With fewer machines than this, the skew is measured from zero, so each takes one pod
          # at most. With more, one is always empty. Any number from `replicas` up has that effect.
          # Anti-affinity could not be turned off pod by pod, because old pods repel the new ones.
          minDomains: 100
          # Where machines are shared, a tainted control plane must not count as an empty one.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ticketing
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ticketing
      containers:
        - name: ticketing
          image: ticketing
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CLUSTER_SELF
              value: $(POD_NAME).ticketing-peers.$(POD_NAMESPACE).svc:5225
            - name: CLUSTER_PEERS
              value: >-
                ticketing-0.ticketing-peers.$(POD_NAMESPACE).svc:5225,ticketing-1.ticketing-peers.$(POD_NAMESPACE).svc:5225,ticketing-2.ticketing-peers.$(POD_NAMESPACE).svc:5225
            - name: CLUSTER_SECRET_FILE
              value: /etc/ticketing/secrets/cluster-secret
            - name: AUTH_TOKEN_FILE
              value: /etc/ticketing/secrets/auth-token
            - name: ADMIN_TOKEN_FILE
              value: /etc/ticketing/secrets/admin-token
            - name: ADMIN_BIND
              value: 0.0.0.0:7225
            - name: LOG_FORMAT
              value: json
          ports:
            - name: client
              containerPort: 5225
            - name: peer
              containerPort: 6225
            - name: admin
              containerPort: 7225
            - name: api
              containerPort: 8225
          # The log is read at the start, which takes as long as it is large.
          startupProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # Says nothing about the quorum: to restart nodes for want of one would keep it away.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # On SIGTERM a leader hands its lead over by itself. Before that, the client service
            # gets the time to take the pod out, so that no new client meets a closed door.
            preStop:
              sleep:
                seconds: 3
          # No limit on the processor: a throttled leader misses heartbeats. A pod has no field for
          # processes or core dumps: see docs/operations/CAPACITY.md.
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
              ephemeral-storage: 16Mi
            limits:
              memory: 512Mi
              ephemeral-storage: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/ticketing
            - name: secrets
              mountPath: /etc/ticketing/secrets
              readOnly: true
      volumes:
        - name: secrets
          secret:
            secretName: ticketing
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi
