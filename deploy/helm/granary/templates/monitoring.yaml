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
  {{- /* Without a URL, an alert names its section of the file instead of a dead link. */}}
  {{- $url := include "granary.runbookUrl" . }}
  {{- $link := empty $url | ternary "runbook: docs/runbooks.md" (print "runbook_url: " $url) }}
  {{- .Files.Get "alerts.yaml" | replace "runbook_url: https://example.org/granary/runbooks" $link | nindent 2 }}
{{- end }}
{{- if .Values.grafana.dashboards.enabled }}
{{- $uid := .Values.grafana.dashboards.dataSourceUid | default "default" }}
{{- $current := printf `"current": {"text": %q, "value": %q}` $uid $uid }}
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
  {{ $name }}-{{ base $path }}: {{ $.Files.Get $path | replace `"current": {"text": "default", "value": "default"}` $current | toJson }}
{{- end }}
{{- end }}
