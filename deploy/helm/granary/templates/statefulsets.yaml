{{- range $setName, $set := include "granary.sets" . | fromJson }}
{{- $context := dict "root" $ "set" $set }}
{{- $labels := include (empty $set.hashring | ternary "granary.queryLabels" "granary.labels") $ }}
{{- $ownLabels := include "granary.ownLabels" $context }}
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
    granary/pod-checksum: {{ include "granary.podChecksum" $context | quote }}
  {{- end }}
spec:
  serviceName: {{ include "granary.headlessService" $context }}
  replicas: {{ int $set.replicas }}
  # A node cannot become ready on its own, so the pods must start together.
  podManagementPolicy: Parallel
  {{- /* Values reused from an older release lack this key. */}}
  minReadySeconds: {{ dig "minReadySeconds" 10 $.Values.AsMap | int }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    {{- /* A selector cannot change, and the first release had only this StatefulSet. */}}
    matchLabels: {{- eq $set.hashring "default" | ternary $labels $ownLabels | nindent 6 }}
  template: {{- include "granary.pod" $context | nindent 4 }}
  {{- if $set.persistence.enabled }}
  volumeClaimTemplates:
    {{- /* The API server adds the first two keys. Without them, Argo CD reports a difference. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $set.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ $set.persistence.size }}}}
  {{- end }}
{{- end }}
