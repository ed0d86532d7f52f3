{{/* The pods of a StatefulSet. These templates take a dict of `root` and one `set` of granary.sets. */}}

{{- define "granary.ownLabels" -}}
{{- if .set.hashring -}}
{{ include "granary.labels" .root }}
granary/hashring: {{ quote .set.hashring }}
{{- else -}}
{{ include "granary.queryLabels" .root }}
{{- end -}}
{{- end -}}

{{- define "granary.headlessService" -}}
{{ include "granary.name" .root }}{{ if not .set.hashring }}-query{{ end }}-headless
{{- end -}}

{{/* Changes whenever Kubernetes would replace the pods. Comments do not count. */}}
{{- define "granary.podChecksum" -}}
{{ include "granary.pod" . | fromYaml | toJson | sha256sum }}
{{- end -}}

{{/*
Prefers machines without a pod of this set. A soft topology spread would not do: the scheduler
ignores all of them on a machine that lacks the zone label.
*/}}
{{- define "granary.affinity" -}}
{{- $affinity := deepCopy (.set.affinity | default dict) -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $key := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $selector := dict "matchLabels" (include "granary.ownLabels" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- $_ := set $anti $key (append (get $anti $key | default list) (dict "weight" 100 "podAffinityTerm" $term)) -}}
{{ set $affinity "podAntiAffinity" $anti | toYaml }}
{{- end -}}

{{/* An emptyDir counts as ephemeral storage, of which GKE Autopilot grants 1Gi unless a pod requests more. */}}
{{- define "granary.resources" -}}
{{- $resources := deepCopy (.set.resources | default dict) -}}
{{- if not (or .set.persistence.enabled (include "granary.ephemeralStorage" $resources)) -}}
  {{- $requests := $resources.requests | default dict -}}
  {{- $_ := set $requests "ephemeral-storage" (empty .set.hashring | ternary "4Gi" "10Gi") -}}
  {{- $_ := set $resources "requests" $requests -}}
{{- end -}}
{{ toYaml $resources }}
{{- end -}}

{{/* Takes resources. In bytes, or empty. Without a request, Kubernetes requests the limit. */}}
{{- define "granary.ephemeralStorage" -}}
{{- $key := "ephemeral-storage" -}}
{{- with get (.requests | default dict) $key | default (get (.limits | default dict) $key) -}}
{{ include "granary.bytes" . }}
{{- end -}}
{{- end -}}

{{- define "granary.pod" -}}
{{- $root := .root -}}
{{- $set := .set -}}
{{- $name := include "granary.name" $root -}}
{{- $prefix := include "granary.routePrefix" $root -}}
{{- $ruleFlags := include "granary.ruleFlags" $root | fromJsonArray -}}
{{- $alertmanagers := include "granary.alertmanagersSecret" $root -}}
{{- $hasBucketFile := not (or $root.Values.bucket.none (contains `"GRANARY_OBJSTORE_CONFIG"` (toJson $set.extraEnv))) -}}
{{- $ownLabels := include "granary.ownLabels" . -}}
{{- $headless := include "granary.headlessService" . -}}
{{- $resources := include "granary.resources" . | fromYaml -}}
metadata:
  labels:
    {{- $ownLabels | nindent 4 }}
    {{- with $set.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- $annotations := deepCopy ($set.podAnnotations | default dict) }}
  {{- /* Nodes move to another bucket only when they start. */}}
  {{- with $root.Values.bucket.config }}
    {{- $_ := set $annotations "granary/bucket-checksum" (toJson . | sha256sum) }}
  {{- end }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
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
  {{- range $key, $value := pick $set "nodeSelector" "tolerations" "priorityClassName" }}
    {{- with $value }}{{ dict $key . | toYaml | nindent 2 }}{{ end }}
  {{- end }}
  securityContext: {{- toYaml ($set.podSecurityContext | default dict) | nindent 4 }}
  affinity: {{- include "granary.affinity" . | nindent 4 }}
  topologySpreadConstraints:
    {{- /* Only on request: the scheduler checks this rule again when a pod's volume is bound. */}}
    {{- if and $set.hashring $set.minDomains }}
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: DoNotSchedule
      minDomains: {{ int $set.minDomains }}
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {{- $ownLabels | nindent 10 }}
    {{- end }}
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: {{ $root.Values.zones.required | ternary "DoNotSchedule" "ScheduleAnyway" }}
      {{- if and $set.hashring $root.Values.zones.minDomains }}
      minDomains: {{ int $root.Values.zones.minDomains }}
      {{- end }}
      nodeTaintsPolicy: Honor
      labelSelector:
        matchLabels: {{- $ownLabels | nindent 10 }}
  containers:
    - name: granary
      image: {{ print $set.image.repository ":" ($set.image.tag | default $root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $set.image.pullPolicy }}
      args: {{ concat (list "node") $ruleFlags ($set.extraArgs | default list) | toJson }}
      env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        {{- if $root.Values.zones.fromNodes }}
        - name: GRANARY_NODE_ZONE_FROM_KUBERNETES
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        {{- else }}
        # Kubernetes sets this label from 1.35 on. Without it, all nodes are in one zone.
        - name: GRANARY_NODE_ZONE
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
        {{- end }}
        {{- if $set.hashring }}
        - {name: GRANARY_HASHRING, value: {{ quote $set.hashring }}}
        - {name: GRANARY_RECEIVE_REPLICATION_FACTOR, value: {{ int $set.replicationFactor | quote }}}
        {{- else }}
        - {name: GRANARY_ROLE, value: query}
        {{- end }}
        - {name: GRANARY_TSDB_PATH, value: /var/lib/granary}
        # An address without a host accepts both IPv4 and IPv6.
        - {name: GRANARY_GRPC_ADDRESS, value: ":10901"}
        - {name: GRANARY_HTTP_ADDRESS, value: ":10902"}
        - {name: GRANARY_REMOTE_WRITE_ADDRESS, value: ":19291"}
        - name: GRANARY_CLUSTER_ADVERTISE_ADDRESS
          value: $(POD_NAME).{{ $headless }}:10901
        # The nodes that bootstrap the cluster. The list stays the same when you scale.
        - name: GRANARY_CLUSTER_SEEDS
          value: "{{ $name }}-0.{{ $name }}-headless:10901,\
            {{ $name }}-1.{{ $name }}-headless:10901,\
            {{ $name }}-2.{{ $name }}-headless:10901"
        {{- if eq $set.hashring "default" }}
        - {name: GRANARY_CLUSTER_BOOTSTRAP_EXPECT, value: "3"}
        {{- end }}
        - {name: GRANARY_CLUSTER_SECRET_FILE, value: /etc/granary/secret}
        - {name: GRANARY_HTTP_CONFIG, value: /etc/granary/web.yml}
        - {name: GRANARY_RECEIVE_HASHRINGS_FILE, value: /etc/granary-config/hashrings.json}
        - {name: GRANARY_RECEIVE_LIMITS_CONFIG_FILE, value: /etc/granary-config/limits.yml}
        - {name: GRANARY_TSDB_RETENTION, value: {{ $root.Values.retention.local }}}
        - {name: GRANARY_RETENTION_RESOLUTION_RAW, value: {{ $root.Values.retention.resolutionRaw }}}
        - {name: GRANARY_RETENTION_RESOLUTION_5M, value: {{ $root.Values.retention.resolution5m }}}
        - {name: GRANARY_RETENTION_RESOLUTION_1H, value: {{ $root.Values.retention.resolution1h }}}
        {{- if or $prefix $root.Values.web.externalPrefix }}
        - {name: GRANARY_WEB_ROUTE_PREFIX, value: {{ $prefix | default "/" | quote }}}
        {{- end }}
        {{- with $root.Values.web.externalPrefix }}
        - {name: GRANARY_WEB_EXTERNAL_PREFIX, value: {{ quote . }}}
        {{- end }}
        {{- if $hasBucketFile }}
        # Unlike a variable, a file gives running nodes new keys.
        - {name: GRANARY_OBJSTORE_CONFIG_FILE, value: /etc/granary-objstore/bucket.yml}
        {{- else }}
        {{- if $root.Values.bucket.none }}
        # Without this Secret there is no bucket: blocks stay on the volumes.
        {{- end }}
        - name: GRANARY_OBJSTORE_CONFIG
          valueFrom:
            secretKeyRef:
              name: {{ include "granary.bucketSecret" $root | quote }}
              key: {{ quote $root.Values.bucket.key }}
              optional: {{ $root.Values.bucket.none }}
        {{- end }}
        {{- $cacheVariable := "GRANARY_STORE_DISK_CACHE_BYTES" }}
        {{- if not (or $set.persistence.enabled (contains (quote $cacheVariable) (toJson $set.extraEnv))) }}
        {{- $storageMib := div (include "granary.ephemeralStorage" $resources | int64) 1048576 }}
        # The node sees the free space of the machine, and not the pod's share of it.
        - {name: {{ $cacheVariable }}, value: {{ div $storageMib (empty $set.hashring | ternary 2 10) }}MiB}
        {{- end }}
        {{- if not (or (contains `"TMPDIR"` (toJson $set.extraEnv)) (contains `"/tmp"` (toJson $set.extraVolumeMounts))) }}
        # For imports and backfills that run in the pod. An emptyDir would hinder `kubectl drain`.
        - {name: TMPDIR, value: /var/lib/granary}
        {{- end }}
        {{- with $set.extraEnv }}{{ toYaml . | nindent 8 }}{{ end }}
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
        # A node that hangs has no use for the time of a drain.
        terminationGracePeriodSeconds: 20
      lifecycle:
        # Drains the node on a scale-down. Otherwise it waits for the last writes, which
        # still arrive for a moment after the pod has left the Service.
        preStop:
          exec:
            command: [granary, pre-stop, {{ include "granary.login" $root }}]
      resources: {{- toYaml $resources | nindent 8 }}
      {{- /* Older API servers drop this field, and Argo CD would report a difference. */}}
      {{- if semverCompare ">=1.33.0-0" $root.Capabilities.KubeVersion.Version }}
      # A node reads its memory limit only when it starts.
      resizePolicy:
        - {resourceName: memory, restartPolicy: RestartContainer}
      {{- end }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/granary}
        - {name: cluster, mountPath: /etc/granary, readOnly: true}
        - {name: config, mountPath: /etc/granary-config, readOnly: true}
        {{- if $hasBucketFile }}
        - {name: granary-objstore, mountPath: /etc/granary-objstore, readOnly: true}
        {{- end }}
        {{- if $alertmanagers }}
        - {name: alertmanagers, mountPath: /etc/granary-alertmanagers, readOnly: true}
        {{- end }}
        {{- with $set.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    - name: cluster
      secret: {secretName: {{ include "granary.credentialsSecret" $root | quote }}}
    - name: config
      configMap: {name: {{ $name }}-config}
    {{- if $hasBucketFile }}
    - name: granary-objstore
      secret:
        secretName: {{ include "granary.bucketSecret" $root | quote }}
        items: [{key: {{ quote $root.Values.bucket.key }}, path: bucket.yml}]
    {{- end }}
    {{- with $alertmanagers }}
    - name: alertmanagers
      secret: {secretName: {{ quote . }}}
    {{- end }}
    {{- if not $set.persistence.enabled }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- with $set.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end -}}
