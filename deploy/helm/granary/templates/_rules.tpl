{{/* Rules and Alertmanagers. Values reused from an older release lack both sections. */}}

{{/*
The start of the keys of a tenant's rule files. It has no dot, so no tenant's glob matches the
files of another one. A hash keeps names apart that differ only in replaced characters.
*/}}
{{- define "granary.ruleKeyPrefix" -}}
{{- if regexMatch "^[A-Za-z0-9-]+$" . -}}
rules.{{ . }}
{{- else -}}
rules.{{ regexReplaceAll "[^A-Za-z0-9-]" . "_" }}_{{ sha256sum . | trunc 12 }}
{{- end -}}
{{- end -}}

{{/* The texts of all rule files as a JSON object, by their key in the ConfigMap. */}}
{{- define "granary.ruleFiles" -}}
{{- $texts := dict -}}
{{- range $tenant, $files := (.Values.rules).tenants -}}
  {{- range $name, $file := $files -}}
    {{- if not (kindIs "invalid" $file) -}}
      {{- $key := printf "%s.%s" (include "granary.ruleKeyPrefix" $tenant) $name -}}
      {{- $_ := set $texts $key (kindIs "string" $file | ternary $file (toYaml $file)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{ toJson $texts }}
{{- end -}}

{{/* Empty if the nodes get no file of Alertmanagers. */}}
{{- define "granary.alertmanagersSecret" -}}
{{- if (.Values.alertmanagers).config -}}
{{ include "granary.name" . }}-alertmanagers
{{- else -}}
{{ (.Values.alertmanagers).existingSecret | default "" }}
{{- end -}}
{{- end -}}

{{- define "granary.alertmanagersKey" -}}
{{ (.Values.alertmanagers).key | default "alertmanagers.yml" }}
{{- end -}}

{{/*
The flags as a JSON list. It is empty by default, as older images refuse them. They are no
variables, since a --rule-file in extraArgs would replace a variable, but adds to flags.
*/}}
{{- define "granary.ruleFlags" -}}
{{- $flags := list -}}
{{- range $tenant, $files := (.Values.rules).tenants -}}
  {{- if not (kindIs "invalid" $files) -}}
    {{- $glob := printf "/etc/granary-config/%s.*" (include "granary.ruleKeyPrefix" $tenant) -}}
    {{- $flags = append $flags (printf "--rule-file=%s=%s" $tenant $glob) -}}
  {{- end -}}
{{- end -}}
{{- if ((.Values.rules).objects).enabled -}}
  {{- $flags = append $flags "--rules.kubernetes" -}}
  {{- with .Values.rules.objects.selector }}{{ $flags = append $flags (print "--rules.kubernetes-selector=" .) }}{{ end -}}
  {{- range $namespace, $tenant := .Values.rules.objects.namespaces -}}
    {{- if not (kindIs "invalid" $tenant) -}}
      {{- $flags = append $flags (printf "--rules.kubernetes-namespace=%s=%s" $namespace $tenant) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with (.Values.rules).evalInterval }}{{ $flags = append $flags (print "--eval-interval=" .) }}{{ end -}}
{{- with (.Values.rules).queryUrl }}{{ $flags = append $flags (print "--alert.query-url=" .) }}{{ end -}}
{{- range (.Values.alertmanagers).urls }}{{ $flags = append $flags (print "--alertmanagers.url=" .) }}{{ end -}}
{{- if include "granary.alertmanagersSecret" . -}}
  {{- $file := print "/etc/granary-alertmanagers/" (include "granary.alertmanagersKey" .) -}}
  {{- $flags = append $flags (print "--alertmanagers.config-file=" $file) -}}
{{- end -}}
{{ toJson $flags }}
{{- end -}}
