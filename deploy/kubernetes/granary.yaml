# Three nodes of granary, for Kubernetes 1.30 and later: docs/how-to/run-on-kubernetes.md.
# Written by deploy/helm/generate from the chart; change a copy of it, or the chart.
---
# Clients must also log in; this policy keeps all others away from the ports.
# The ports are numbers because OVN-Kubernetes, the default on OpenShift, does not support names.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/instance: "granary"
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [granary, granary-query]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: "granary"
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [granary, granary-query]}
      ports:
        - {port: 10901}
    - from:
        - namespaceSelector:
            matchLabels:
              granary/write: "true"
      ports:
        - {port: 19291}
    - from:
        - namespaceSelector:
            matchLabels:
              granary/query: "true"
      ports:
        - {port: 10902}
---
# One budget for all pods: the Raft voters are spread over the hashrings.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: "granary"
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [granary, granary-query]}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
automountServiceAccountToken: false
---
# The nodes reload these files when they change.
apiVersion: v1
kind: ConfigMap
metadata:
  name: granary-config
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
data:
  hashrings.json: |
    [
      {
        "hashring": "default"
      }
    ]
  limits.yml: |
    {
      "write": {}
    }
---
# A terminating pod checks whether its StatefulSet is being scaled down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: ["granary","granary-query"]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: granary}
subjects:
  - {kind: ServiceAccount, name: granary}
---
# The nodes find each other by these names.
apiVersion: v1
kind: Service
metadata:
  name: granary-headless
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
spec:
  clusterIP: None
  # A node is ready only when it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
  ports:
    # Nodes use TLS. Without appProtocol, Istio assumes plain HTTP/2 because of the port's name.
    - {name: grpc, port: 10901, targetPort: grpc, appProtocol: tcp}
---
# For Prometheus and Grafana. It routes only to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
spec:
  selector:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
  ports:
    - {name: http, port: 10902, targetPort: http}
    - {name: remote-write, port: 19291, targetPort: remote-write}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: granary
  labels:
    app.kubernetes.io/name: granary
    app.kubernetes.io/instance: "granary"
  annotations:
    granary/replication-factor: "2"
spec:
  serviceName: granary-headless
  replicas: 3
  # A node cannot become ready on its own, so the pods must start together.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      app.kubernetes.io/name: granary
      app.kubernetes.io/instance: "granary"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: granary
        app.kubernetes.io/instance: "granary"
        granary/hashring: "default"
    spec:
      serviceAccountName: granary
      automountServiceAccountToken: true
      enableServiceLinks: false
      # A drain in preStop, then --http-grace-period (2 min) for requests in flight.
      terminationGracePeriodSeconds: 900
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: granary
                  app.kubernetes.io/name: granary
                  granary/hashring: default
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          minDomains: 3
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: granary
              app.kubernetes.io/instance: "granary"
              granary/hashring: "default"
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: granary
              app.kubernetes.io/instance: "granary"
              granary/hashring: "default"
      containers:
        - name: granary
          image: "granary:0.8.0"
          imagePullPolicy: IfNotPresent
          args: ["node"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Kubernetes sets this label from 1.35 on. Without it, all nodes are in one zone.
            - name: GRANARY_NODE_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - {name: GRANARY_HASHRING, value: "default"}
            - {name: GRANARY_RECEIVE_REPLICATION_FACTOR, value: "2"}
            - {name: GRANARY_TSDB_PATH, value: /var/lib/granary}
            # An address without a host accepts both IPv4 and IPv6.
            - {name: GRANARY_GRPC_ADDRESS, value: ":10901"}
            - {name: GRANARY_HTTP_ADDRESS, value: ":10902"}
            - {name: GRANARY_REMOTE_WRITE_ADDRESS, value: ":19291"}
            - name: GRANARY_CLUSTER_ADVERTISE_ADDRESS
              value: $(POD_NAME).granary-headless:10901
            # The nodes that bootstrap the cluster. The list stays the same when you scale.
            - name: GRANARY_CLUSTER_SEEDS
              value: "granary-0.granary-headless:10901,\
                granary-1.granary-headless:10901,\
                granary-2.granary-headless:10901"
            - {name: GRANARY_CLUSTER_BOOTSTRAP_EXPECT, value: "3"}
            - {name: GRANARY_CLUSTER_SECRET_FILE, value: /etc/granary/secret}
            - {name: GRANARY_HTTP_CONFIG, value: /etc/granary/web.yml}
            - {name: GRANARY_RECEIVE_HASHRINGS_FILE, value: /etc/granary-config/hashrings.json}
            - {name: GRANARY_RECEIVE_LIMITS_CONFIG_FILE, value: /etc/granary-config/limits.yml}
            - {name: GRANARY_TSDB_RETENTION, value: 15d}
            - {name: GRANARY_RETENTION_RESOLUTION_RAW, value: 0d}
            - {name: GRANARY_RETENTION_RESOLUTION_5M, value: 0d}
            - {name: GRANARY_RETENTION_RESOLUTION_1H, value: 0d}
            # Without this Secret there is no bucket: blocks stay on the volumes.
            - name: GRANARY_OBJSTORE_CONFIG
              valueFrom:
                secretKeyRef:
                  name: "granary-bucket"
                  key: "bucket.yml"
                  optional: true
            # For imports and backfills that run in the pod. An emptyDir would hinder `kubectl drain`.
            - {name: TMPDIR, value: /var/lib/granary}
          ports:
            - {name: grpc, containerPort: 10901}
            - {name: http, containerPort: 10902}
            - {name: remote-write, containerPort: 19291}
          readinessProbe:
            httpGet: {path: /-/ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          # Not /-/ready: without a majority no node is ready, and restarts would not help.
          livenessProbe:
            httpGet: {path: /-/healthy, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A node that hangs has no use for the time of a drain.
            terminationGracePeriodSeconds: 20
          lifecycle:
            # Drains the node on a scale-down. Otherwise it waits for the last writes, which
            # still arrive for a moment after the pod has left the Service.
            preStop:
              exec:
                command: [granary, pre-stop, --http.config.file=/etc/granary/login.yml]
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: 500m
              memory: 4Gi
          # A node reads its memory limit only when it starts.
          resizePolicy:
            - {resourceName: memory, restartPolicy: RestartContainer}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/granary}
            - {name: cluster, mountPath: /etc/granary, readOnly: true}
            - {name: config, mountPath: /etc/granary-config, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: "granary-cluster"}
        - name: config
          configMap: {name: granary-config}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 50Gi}}
