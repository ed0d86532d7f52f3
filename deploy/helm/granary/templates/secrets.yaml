{{- /* New credentials are random, so all that needs them is in this one file. */ -}}
{{- $name := include "granary.name" . -}}
{{- $credentials := include "granary.credentials" . | fromJson -}}
{{- if not .Values.credentials.existingSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "granary.credentialsSecret" . }}
  labels: {{- include "granary.labels" . | nindent 4 }}
  annotations:
    # Like the volumes, it is kept after `helm uninstall`.
    helm.sh/resource-policy: keep
data:
  {{- range $key, $value := $credentials }}
  {{ quote $key }}: {{ b64enc $value | quote }}
  {{- end }}
{{- end }}
{{- with .Values.bucket.config }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "granary.bucketSecret" $ }}
  labels: {{- include "granary.labels" $ | nindent 4 }}
data:
  {{ quote $.Values.bucket.key }}: {{ toPrettyJson . | b64enc | quote }}
{{- end }}
{{- with (.Values.alertmanagers).config }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "granary.alertmanagersSecret" $ }}
  labels: {{- include "granary.labels" $ | nindent 4 }}
data:
  {{ include "granary.alertmanagersKey" $ | quote }}: {{ toYaml . | b64enc | quote }}
{{- end }}
{{- if .Values.grafana.dataSources.enabled }}
{{- $keys := dict $name "grafana-token" }}
{{- range .Values.tenants }}
  {{- $_ := set $keys (print $name "-" .) (printf "tenant-%s-token" .) }}
{{- end }}
{{- /* deploy/grafana/datasources/granary.yaml explains these. */}}
{{- $settings := dict "httpMethod" "POST" "httpHeaderName1" "Authorization" "manageAlerts" false
  "prometheusType" "Prometheus" "prometheusVersion" "2.50.0"
  "timeInterval" .Values.grafana.dataSources.timeInterval }}
{{- if .Values.grafana.dataSources.autoDownsampling }}
  {{- $_ := set $settings "customQueryParameters" "max_source_resolution=auto" }}
{{- end }}
{{- $sources := list }}
{{- range $source, $key := $keys }}
  {{- if not (hasKey $credentials $key) }}
    {{- include "granary.fail" (list `grafana.dataSources needs the key %s in the Secret %s. Add it there. If Helm cannot read the
cluster, set grafana.dataSources.enabled=false, and write the data sources as described in docs/how-to/grafana.md.`
      $key (include "granary.credentialsSecret" $)) }}
  {{- end }}
  {{- /* Grafana's ids have at most 40 characters, and no dots. */}}
  {{- $uid := regexMatch "^[A-Za-z0-9_-]{1,40}$" $source | ternary $source (sha1sum $source) }}
  {{- $sources = append $sources (dict "name" $source "uid" $uid "type" "prometheus" "access" "proxy"
    "url" (include "granary.queryUrl" $)
    "jsonData" $settings
    "secureJsonData" (dict "httpHeaderValue1" (print "Bearer " (get $credentials $key | trim)))) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-data-sources
  namespace: {{ .Values.grafana.namespace | default .Release.Namespace | quote }}
  labels:
    {{- include "granary.labels" . | nindent 4 }}
    {{- with .Values.grafana.dataSources.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{ $name }}.yaml: {{ dict "apiVersion" 1 "datasources" $sources | toYaml | b64enc | quote }}
{{- end }}
