{{/* Names, labels and addresses. */}}

{{- define "granary.name" -}}
{{- if .Values.fullnameOverride -}}
{{ .Values.fullnameOverride }}
{{- else if contains "granary" .Release.Name -}}
{{ .Release.Name }}
{{- else -}}
{{ .Release.Name }}-granary
{{- end -}}
{{- end -}}

{{/* The labels of all objects. They select the pods of all hashrings, and no query nodes. */}}
{{- define "granary.labels" -}}
app.kubernetes.io/name: granary
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "granary.queryLabels" -}}
app.kubernetes.io/name: granary-query
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "granary.allPods" -}}
matchLabels:
  app.kubernetes.io/instance: {{ .Release.Name | quote }}
matchExpressions:
  - {key: app.kubernetes.io/name, operator: In, values: [granary, granary-query]}
{{- end -}}

{{- define "granary.credentialsSecret" -}}
{{ .Values.credentials.existingSecret | default (print (include "granary.name" .) "-cluster") }}
{{- end -}}

{{- define "granary.bucketSecret" -}}
{{ .Values.bucket.existingSecret | default (print (include "granary.name" .) "-bucket") }}
{{- end -}}

{{- define "granary.queryService" -}}
{{ include "granary.name" . }}{{ if .Values.query.replicas }}-query{{ end }}
{{- end -}}

{{/* Empty, or a path without a slash at its end. */}}
{{- define "granary.routePrefix" -}}
{{ .Values.web.routePrefix | default .Values.web.externalPrefix | trimSuffix "/" }}
{{- end -}}

{{- define "granary.queryUrl" -}}
http://{{ include "granary.queryService" . }}.{{ .Release.Namespace }}.svc:10902
{{- include "granary.routePrefix" . }}
{{- end -}}

{{/* Empty if there is none. Values reused from an older release have a placeholder. */}}
{{- define "granary.runbookUrl" -}}
{{- $url := .Values.alerts.runbookUrl | default "" -}}
{{ if ne $url "https://example.org/granary/runbooks" }}{{ $url }}{{ end }}
{{- end -}}

{{/* The first word and the last flags of a granary command that an operator runs in a pod. */}}
{{- define "granary.exec" -}}
kubectl exec -n {{ .Release.Namespace }} {{ include "granary.name" . }}-0 -- granary
{{- end -}}

{{- define "granary.login" -}}
--http.config.file=/etc/granary/login.yml
{{- end -}}

{{/* Not empty if Helm can read the cluster: only then does an empty list come back as an object. */}}
{{- define "granary.isOnline" -}}
{{ if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end -}}

{{/*
The StatefulSets as a JSON object, by name. Each has the settings of its pods with the defaults
filled in, `hashring` (empty for query nodes), and `path`, its place in the values.
*/}}
{{- define "granary.sets" -}}
{{- $name := include "granary.name" . -}}
{{- $defaults := pick .Values "replicationFactor" "image" "resources" "persistence"
  "terminationGracePeriodSeconds" "extraArgs" "extraEnv" "extraVolumes" "extraVolumeMounts"
  "podLabels" "podAnnotations" "nodeSelector" "tolerations" "affinity" "priorityClassName"
  "podSecurityContext" "minDomains" -}}
{{- $sets := dict -}}
{{- range $hashring, $own := .Values.hashrings -}}
  {{- if not (kindIs "invalid" $own) -}}
    {{- $place := dict "hashring" $hashring "path" (print "hashrings." $hashring) -}}
    {{- $set := mergeOverwrite (dict "replicas" 3) (deepCopy $defaults) (deepCopy $own) $place -}}
    {{- $_ := set $sets (eq $hashring "default" | ternary $name (print $name "-" $hashring)) $set -}}
  {{- end -}}
{{- end -}}
{{- if .Values.query.replicas -}}
  {{- $set := mergeOverwrite (deepCopy $defaults) (deepCopy .Values.query) -}}
  {{- $_ := set $set "persistence" (dict "enabled" false) -}}
  {{- $_ := set $sets (print $name "-query") (merge $set (dict "hashring" "" "path" "query")) -}}
{{- end -}}
{{ toJson $sets }}
{{- end -}}
