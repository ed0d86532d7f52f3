{{/* Mistakes in the values rules and alertmanagers. Only the nodes check the rules themselves. */}}

{{- define "granary.checkRules" -}}
{{- range $tenant, $files := (.Values.rules).tenants -}}
  {{- $path := print "rules.tenants." $tenant -}}
  {{- if or (not (regexMatch "^[A-Za-z0-9!_.'():@+~-]{1,150}$" $tenant)) (has $tenant (list "." "..")) -}}
    {{- include "granary.fail" (list "rules.tenants contains %s. Name a single tenant: rules do not support globs." (quote $tenant)) -}}
  {{- else if not (has (kindOf $files) (list "map" "invalid")) -}}
    {{- include "granary.fail" (list "%s must be a map of files. Give each file a name: {NAME: {groups: [...]}}." $path) -}}
  {{- end -}}
  {{- range $name, $file := $files -}}
    {{- include "granary.checkRuleFile" (dict "path" $path "name" $name "file" $file) -}}
  {{- end -}}
{{- end -}}
{{- with (.Values.rules).objects }}{{ include "granary.checkRuleObjects" . }}{{ end -}}
{{- $bytes := len (toPrettyJson .Values.limits) -}}
{{- range include "granary.ruleFiles" . | fromJson }}{{ $bytes = add $bytes (len .) }}{{ end -}}
{{- /* A ConfigMap holds 1 MiB. The rest is for the routes. */ -}}
{{- if gt (int $bytes) 1000000 -}}
  {{- include "granary.fail" (list `rules and limits total %s bytes, but their ConfigMap holds at most 1000000. Mount additional rule files with extraVolumes and
extraVolumeMounts, and add --rule-file=TENANT=GLOB to extraArgs.` $bytes) -}}
{{- end -}}
{{- with (.Values.rules).evalInterval -}}
  {{- if not (regexMatch "^(([5-9]|[1-9][0-9]+)s|[1-9][0-9]*[mh])$" (toString .)) -}}
    {{- include "granary.fail" (list "rules.evalInterval is %s. Use at least 5s, with the unit s, m or h, such as 30s." .) -}}
  {{- end -}}
{{- end -}}
{{- with (.Values.rules).queryUrl -}}
  {{- if not (regexMatch "^https?://[^ /][^ ]*$" .) -}}
    {{- include "granary.fail" (list "rules.queryUrl is %s. Use a URL such as https://granary.example.org." (quote .)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkRuleObjects" -}}
{{- if and .selector (not (kindIs "string" .selector)) -}}
  {{- include "granary.fail" (list "rules.objects.selector must be a string. Write it as for kubectl: release=kube-prometheus-stack.") -}}
{{- else if and .namespaces (not (kindIs "map" .namespaces)) -}}
  {{- include "granary.fail" (list "rules.objects.namespaces must be a map. Write it as {NAMESPACE: TENANT}.") -}}
{{- end -}}
{{- range $namespace, $tenant := .namespaces -}}
  {{- if or (not (regexMatch "^[a-z0-9*?-]+$" $namespace)) (contains "**" $namespace) -}}
    {{- include "granary.fail" (list "rules.objects.namespaces contains %s. Use the name of a namespace, or a glob such as team-*." (quote $namespace)) -}}
  {{- else if kindIs "invalid" $tenant -}}
  {{- else if not (and (kindIs "string" $tenant) (regexMatch `^([A-Za-z0-9!_.'():@+~-]|\{namespace\})*$` (toString $tenant))) -}}
    {{- include "granary.fail" (list `rules.objects.namespaces.%s must be the name of one tenant. Put it in quotes, such as "{namespace}" or "7".` $namespace) -}}
  {{- end -}}
{{- end -}}
{{- if and .enabled (not (.namespaces | default dict | values | compact)) -}}
  {{- include "granary.fail" (list `rules.objects.namespaces names no tenant, and rules see only the samples of their own tenant. If one tenant has all samples
of the cluster, set it to {"*": TENANT}. If each namespace writes to the tenant with its name, set it to {"*": "{namespace}"}.`) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkRuleFile" -}}
{{- if not (regexMatch "^[A-Za-z0-9._-]{1,80}$" .name) -}}
  {{- include "granary.fail" (list "%s contains the invalid file name %s. Rename it: use up to 80 letters, digits, '.', '_' and '-'." .path (quote .name)) -}}
{{- else if kindIs "slice" .file -}}
  {{- include "granary.fail" (list "%s.%s is a list. Give each file a name: {NAME: {groups: [...]}}." .path .name) -}}
{{- else if not (kindIs "invalid" .file) -}}
  {{- $content := kindIs "string" .file | ternary .file (toYaml .file) -}}
  {{- if not (regexMatch `\bgroups["']?\s*:` $content) -}}
    {{- include "granary.fail" (list `%s.%s has no groups. Set it to the content of a rule file or of a PrometheusRule object.
To read it from a file, use --set-file=%s.%s=FILE, with no dot in the name.` .path .name .path .name) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkAlertmanagers" -}}
{{- $given := .Values.alertmanagers | default dict -}}
{{- if gt (len (compact (list $given.urls $given.existingSecret $given.config))) 1 -}}
  {{- include "granary.fail" (list "Set only one of alertmanagers.urls, alertmanagers.existingSecret and alertmanagers.config.") -}}
{{- else if and $given.config (not (and (kindIs "map" $given.config) (kindIs "slice" $given.config.alertmanagers))) -}}
  {{- include "granary.fail" (list `alertmanagers.config must be a complete configuration file, as a map. Write it as {alertmanagers: [{static_configs: ["HOST:9093"]}]}.`) -}}
{{- end -}}
{{- range $given.urls -}}
  {{- if contains "@" . -}}
    {{- include "granary.fail" (list "alertmanagers.urls contains credentials, which would be visible in the spec of every pod. Use alertmanagers.config or alertmanagers.existingSecret.") -}}
  {{- else if not (regexMatch `^(dns(srv(noa)?)?\+)?https?://[^ ,/][^ ,]*$` .) -}}
    {{- include "granary.fail" (list "alertmanagers.urls contains %s. Give each URL its own item, such as http://HOST:9093 or dns+http://HOST:9093." (quote .)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
