# Three nodes of granary, for Kubernetes 1.30 and later. How to use it and what to change:
# docs/how-to/run-on-kubernetes.md
apiVersion: v1
kind: ServiceAccount
metadata:
  name: granary
  labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
automountServiceAccountToken: false
---
# The nodes find each other by these names.
apiVersion: v1
kind: Service
metadata:
  name: granary-headless
  labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
spec:
  clusterIP: None
  # A node is ready only when it has found the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
  ports:
    - {name: grpc, port: 10901, targetPort: grpc}
---
# Prometheus and Grafana use this one: ready nodes only.
apiVersion: v1
kind: Service
metadata:
  name: granary
  labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
spec:
  selector: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
  ports:
    - {name: http, port: 10902, targetPort: http}
    - {name: remote-write, port: 19291, targetPort: remote-write}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: granary
  labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
---
# Users log in. This keeps everybody else away from the ports in the first place.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: granary
  labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
      ports:
        - {port: grpc}
    - from:
        - namespaceSelector: {matchLabels: {granary/write: "true"}}
      ports:
        - {port: remote-write}
    - from:
        - namespaceSelector: {matchLabels: {granary/query: "true"}}
      ports:
        - {port: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: granary
  labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
spec:
  serviceName: granary-headless
  replicas: 3
  # No node gets ready alone, so none may wait for the one before.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
  template:
    metadata:
      labels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
    spec:
      serviceAccountName: granary
      automountServiceAccountToken: false
      enableServiceLinks: false
      # preStop, then --http-grace-period (2 min) for requests in flight, then a reserve.
      terminationGracePeriodSeconds: 150
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: granary, app.kubernetes.io/instance: granary}
      containers:
        - name: granary
          image: granary:0.1.0
          args: [node]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Pods have this label from Kubernetes 1.35 on. Before, all nodes are in one zone.
            - name: GRANARY_NODE_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - {name: GRANARY_TSDB_PATH, value: /var/lib/granary}
            - {name: GRANARY_GRPC_ADDRESS, value: ":10901"}
            - {name: GRANARY_HTTP_ADDRESS, value: ":10902"}
            - {name: GRANARY_REMOTE_WRITE_ADDRESS, value: ":19291"}
            - name: GRANARY_CLUSTER_ADVERTISE_ADDRESS
              value: $(POD_NAME).granary-headless:10901
            # The nodes that found the cluster. Both values stay as they are when you scale up.
            - name: GRANARY_CLUSTER_SEEDS
              value: "granary-0.granary-headless:10901,\
                granary-1.granary-headless:10901,\
                granary-2.granary-headless:10901"
            - {name: GRANARY_CLUSTER_BOOTSTRAP_EXPECT, value: "3"}
            # The secret of the nodes, and the users. make-secret, beside this file, makes both.
            - {name: GRANARY_CLUSTER_SECRET_FILE, value: /etc/granary/secret}
            - {name: GRANARY_HTTP_CONFIG, value: /etc/granary/web.yml}
            # Without this Secret there is no bucket: blocks stay on the volumes.
            - name: GRANARY_OBJSTORE_CONFIG
              valueFrom:
                secretKeyRef: {name: granary-bucket, key: bucket.yml, optional: true}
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
          lifecycle:
            # Writes still arrive for a moment after the pod has left the Service.
            preStop: {sleep: {seconds: 5}}
          resources:
            requests: {cpu: 500m, memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/granary}
            - {name: cluster, mountPath: /etc/granary, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: granary-cluster}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 50Gi}}
