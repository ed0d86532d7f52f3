{{- $name := include "granary.name" . -}}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "granary.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector: {{- include "granary.allPods" . | nindent 4 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ .Values.podMonitor.interval }}
      authorization:
        credentials: {name: {{ include "granary.credentialsSecret" . | quote }}, key: grafana-token}
{{- end }}
{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- include "granary.labels" . | nindent 4 }}
    {{- with .Values.alerts.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "alerts.yaml" | replace "https://example.org/granary/runbooks" .Values.alerts.runbookUrl | nindent 2 }}
{{- end }}
{{- if .Values.grafana.dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Values.grafana.namespace | default $.Release.Namespace | quote }}
  labels:
    {{- include "granary.labels" $ | nindent 4 }}
    {{- with $.Values.grafana.dashboards.labels }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with $.Values.grafana.dashboards.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{- /* The sidecar writes the files of all ConfigMaps into one folder. */}}
  {{ $name }}-{{ base $path }}: {{ $.Files.Get $path | toJson }}
{{- end }}
{{- end }}
