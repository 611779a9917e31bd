# Three nodes with TLS and passwords, for Kubernetes 1.32 or later. README.md shows how to create
# the two Secrets and how to replace a member.
apiVersion: v1
kind: Namespace
metadata:
  name: raftlog
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
---
# Gives each pod a stable name, such as raftlog-1.raftlog-peers.raftlog.svc.
apiVersion: v1
kind: Service
metadata:
  name: raftlog-peers
  namespace: raftlog
spec:
  clusterIP: None
  # A pod is ready only once there is a leader, so the pods must find each other before that.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: raftlog
  ports:
    - {name: peer, port: 7001, targetPort: peer}
    - {name: metrics, port: 7080, targetPort: metrics}
---
# Clients connect here. Every ready node serves reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: raftlog
  namespace: raftlog
spec:
  selector:
    app.kubernetes.io/name: raftlog
  ports:
    - {name: client, port: 6379, targetPort: client}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftlog
  namespace: raftlog
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: raftlog
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftlog
  namespace: raftlog
spec:
  serviceName: raftlog-peers
  # Changing this number does not change the membership of the cluster.
  replicas: 3
  # The ordinal is the node ID, which must be positive.
  ordinals:
    start: 1
  # OrderedReady would wait forever for the first pod, which cannot become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: raftlog
  template:
    metadata:
      labels:
        app.kubernetes.io/name: raftlog
    spec:
      automountServiceAccountToken: false
      # Service links would add variables that start with RAFTLOG_.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 35
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: &pods
                matchLabels:
                  app.kubernetes.io/name: raftlog
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: *pods
      containers:
        - name: raftlog
          # Replace this with the name under which you pushed the image.
          image: registry.example/raftlog:1
          args: [serve]
          env:
            - name: RAFTLOG_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: DOMAIN
              value: raftlog-peers.raftlog.svc
            - name: RAFTLOG_PEERS
              value: "1=raftlog-1.$(DOMAIN):7001,\
                2=raftlog-2.$(DOMAIN):7001,\
                3=raftlog-3.$(DOMAIN):7001"
            # This ConfigMap exists only after a member has been replaced. A node with an empty
            # volume then joins the cluster instead of trying to bootstrap it.
            - name: RAFTLOG_JOIN
              valueFrom:
                configMapKeyRef: {name: raftlog-join, key: addresses, optional: true}
            - {name: RAFTLOG_LISTEN, value: "0.0.0.0:7001"}
            - {name: RAFTLOG_CLIENT, value: "0.0.0.0:6379"}
            - {name: RAFTLOG_METRICS, value: "0.0.0.0:7080"}
            - {name: RAFTLOG_TLS_CERT, value: /etc/raftlog/tls/tls.crt}
            - {name: RAFTLOG_TLS_KEY, value: /etc/raftlog/tls/tls.key}
            - {name: RAFTLOG_TLS_CA, value: /etc/raftlog/tls/ca.crt}
            - {name: RAFTLOG_LOG_FORMAT, value: json}
          envFrom:
            - secretRef: {name: raftlog-passwords}
            # RAFTLOG_ARCHIVE and the AWS_ variables, for an archive in S3.
            - secretRef: {name: raftlog-archive, optional: true}
          ports:
            - {name: client, containerPort: 6379}
            - {name: peer, containerPort: 7001}
            - {name: metrics, containerPort: 7080}
          # Only the readiness probe depends on the other nodes. Restarting a node does not restore
          # a quorum.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # Keep serving until the Service has stopped sending new connections.
            preStop:
              sleep: {seconds: 5}
          # The node derives --maxmemory from the memory limit. There is no CPU limit, because
          # throttling delays heartbeats. See Sizing.md.
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftlog}
            # Without `subPath`, so that a renewed certificate reaches the running node.
            - {name: tls, mountPath: /etc/raftlog/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: raftlog-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
