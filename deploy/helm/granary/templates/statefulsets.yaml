{{- $name := include "granary.name" . -}}
{{- $prefix := include "granary.routePrefix" . -}}
{{- $ruleFlags := include "granary.ruleFlags" . | fromJsonArray -}}
{{- $alertmanagers := include "granary.alertmanagersSecret" . -}}
{{- range $setName, $set := include "granary.sets" . | fromJson }}
{{- $labels := include (empty $set.hashring | ternary "granary.queryLabels" "granary.labels") $ }}
{{- $ownLabels := $labels }}
{{- with $set.hashring }}{{ $ownLabels = printf "%s\ngranary/hashring: %q" $labels . }}{{ end }}
{{- $headless := print $name (empty $set.hashring | ternary "-query" "") "-headless" }}
{{- $founds := eq $set.hashring "default" }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $setName }}
  labels: {{- $labels | nindent 4 }}
  {{- if $set.hashring }}
  annotations:
    granary/replication-factor: {{ int $set.replicationFactor | quote }}
    granary/bucket: {{ not $.Values.bucket.none | quote }}
  {{- end }}
spec:
  serviceName: {{ $headless }}
  replicas: {{ int $set.replicas }}
  # No node gets ready alone, so none may wait for the one before.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    {{- /* A selector cannot change, and the first release had only this StatefulSet. */}}
    matchLabels: {{- $founds | ternary $labels $ownLabels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $ownLabels | nindent 8 }}
        {{- with $set.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- $annotations := $set.podAnnotations | default dict }}
      {{- /* The nodes read the bucket's settings only when they start. */}}
      {{- with $.Values.bucket.config }}
        {{- $_ := set $annotations "granary/bucket-checksum" (toJson . | sha256sum) }}
      {{- end }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      # A drain in preStop, then --http-grace-period (2 min) for requests in flight.
      terminationGracePeriodSeconds: {{ int $set.terminationGracePeriodSeconds }}
      {{- with $set.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $key, $value := pick $set "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
        {{- with $value }}{{ dict $key . | toYaml | nindent 6 }}{{ end }}
      {{- end }}
      securityContext: {{- toYaml $set.podSecurityContext | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- $ownLabels | nindent 14 }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ $.Values.zones.required | ternary "DoNotSchedule" "ScheduleAnyway" }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{- $ownLabels | nindent 14 }}
      containers:
        - name: granary
          image: {{ print $set.image.repository ":" ($set.image.tag | default $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $set.image.pullPolicy }}
          args: {{ concat (list "node") $ruleFlags ($set.extraArgs | default list) | toJson }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Pods have this label from Kubernetes 1.35 on. Before, all nodes are in one zone.
            - name: GRANARY_NODE_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- if $set.hashring }}
            - {name: GRANARY_HASHRING, value: {{ quote $set.hashring }}}
            - {name: GRANARY_RECEIVE_REPLICATION_FACTOR, value: {{ int $set.replicationFactor | quote }}}
            {{- else }}
            - {name: GRANARY_ROLE, value: query}
            {{- end }}
            - {name: GRANARY_TSDB_PATH, value: /var/lib/granary}
            - {name: GRANARY_GRPC_ADDRESS, value: ":10901"}
            - {name: GRANARY_HTTP_ADDRESS, value: ":10902"}
            - {name: GRANARY_REMOTE_WRITE_ADDRESS, value: ":19291"}
            - name: GRANARY_CLUSTER_ADVERTISE_ADDRESS
              value: $(POD_NAME).{{ $headless }}:10901
            # The nodes that found the cluster. They stay the same when you scale.
            - name: GRANARY_CLUSTER_SEEDS
              value: "{{ $name }}-0.{{ $name }}-headless:10901,\
                {{ $name }}-1.{{ $name }}-headless:10901,\
                {{ $name }}-2.{{ $name }}-headless:10901"
            {{- if $founds }}
            - {name: GRANARY_CLUSTER_BOOTSTRAP_EXPECT, value: "3"}
            {{- end }}
            - {name: GRANARY_CLUSTER_SECRET_FILE, value: /etc/granary/secret}
            - {name: GRANARY_HTTP_CONFIG, value: /etc/granary/web.yml}
            - {name: GRANARY_RECEIVE_HASHRINGS_FILE, value: /etc/granary-config/hashrings.json}
            - {name: GRANARY_RECEIVE_LIMITS_CONFIG_FILE, value: /etc/granary-config/limits.yml}
            - {name: GRANARY_TSDB_RETENTION, value: {{ $.Values.retention.local }}}
            - {name: GRANARY_RETENTION_RESOLUTION_RAW, value: {{ $.Values.retention.resolutionRaw }}}
            - {name: GRANARY_RETENTION_RESOLUTION_5M, value: {{ $.Values.retention.resolution5m }}}
            - {name: GRANARY_RETENTION_RESOLUTION_1H, value: {{ $.Values.retention.resolution1h }}}
            {{- if or $prefix $.Values.web.externalPrefix }}
            - {name: GRANARY_WEB_ROUTE_PREFIX, value: {{ $prefix | default "/" | quote }}}
            {{- end }}
            {{- with $.Values.web.externalPrefix }}
            - {name: GRANARY_WEB_EXTERNAL_PREFIX, value: {{ quote . }}}
            {{- end }}
            {{- if $.Values.bucket.none }}
            # Without this Secret there is no bucket: blocks stay on the volumes.
            {{- end }}
            - name: GRANARY_OBJSTORE_CONFIG
              valueFrom:
                secretKeyRef:
                  name: {{ include "granary.bucketSecret" $ | quote }}
                  key: {{ quote $.Values.bucket.key }}
                  optional: {{ $.Values.bucket.none }}
            {{- with $set.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: grpc, containerPort: 10901}
            - {name: http, containerPort: 10902}
            {{- if $set.hashring }}
            - {name: remote-write, containerPort: 19291}
            {{- end }}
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
            # Drains the node if the pod is scaled away. Else it waits for the last writes, which
            # still arrive for a moment after the pod has left the Service.
            preStop:
              exec:
                command: [granary, pre-stop, {{ include "granary.login" $ }}]
          resources: {{- toYaml ($set.resources | default dict) | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/granary}
            - {name: cluster, mountPath: /etc/granary, readOnly: true}
            - {name: config, mountPath: /etc/granary-config, readOnly: true}
            {{- if $alertmanagers }}
            - {name: alertmanagers, mountPath: /etc/granary-alertmanagers, readOnly: true}
            {{- end }}
            {{- with $set.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: cluster
          secret: {secretName: {{ include "granary.credentialsSecret" $ | quote }}}
        - name: config
          configMap: {name: {{ $name }}-config}
        {{- with $alertmanagers }}
        - name: alertmanagers
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- if not $set.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with $set.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if $set.persistence.enabled }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $set.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ $set.persistence.size }}}}
  {{- end }}
{{- end }}
