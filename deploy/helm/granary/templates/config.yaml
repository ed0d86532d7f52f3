{{- /* The first match wins, so names stand before globs. */ -}}
{{- $named := list -}}
{{- $globbed := list -}}
{{- range $hashring, $own := .Values.hashrings -}}
  {{- $names := list -}}
  {{- $globs := list -}}
  {{- range ($own).tenants -}}
    {{- if regexMatch `[*?[]` . }}{{ $globs = append $globs . }}{{ else }}{{ $names = append $names . }}{{ end -}}
  {{- end -}}
  {{- with $names }}{{ $named = append $named (dict "hashring" $hashring "tenants" .) }}{{ end -}}
  {{- with $globs -}}
    {{- $globbed = append $globbed (dict "hashring" $hashring "tenants" . "tenant_matcher_type" "glob") -}}
  {{- end -}}
{{- end -}}
# The nodes reload these files when they change.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "granary.name" . }}-config
  labels: {{- include "granary.labels" . | nindent 4 }}
data:
  hashrings.json: |
    {{- concat $named $globbed (list (dict "hashring" "default")) | toPrettyJson | nindent 4 }}
  limits.yml: |
    {{- .Values.limits | default (dict "write" dict) | toPrettyJson | nindent 4 }}
  {{- with include "granary.ruleFiles" . | fromJson }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
