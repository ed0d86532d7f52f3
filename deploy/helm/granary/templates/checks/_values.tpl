{{/* Mistakes in the values that values.schema.json cannot see, or cannot name a remedy for. */}}

{{- define "granary.checkValues" -}}
{{- include "granary.checkHabits" . -}}
{{- include "granary.checkBucket" . -}}
{{- include "granary.checkTenants" . -}}
{{- include "granary.checkHashringNames" . -}}
{{- include "granary.checkRoutes" . -}}
{{- range $name, $set := include "granary.sets" . | fromJson -}}
  {{- $context := dict "root" $ "name" $name "set" $set -}}
  {{- include "granary.checkPods" $context -}}
  {{- if $set.hashring }}{{ include "granary.checkHashring" $context }}{{ end -}}
{{- end -}}
{{- include "granary.checkZones" . -}}
{{- include "granary.checkUsers" . -}}
{{- include "granary.checkRetention" . -}}
{{- include "granary.checkRules" . -}}
{{- include "granary.checkAlertmanagers" . -}}
{{- include "granary.checkAddOns" . -}}
{{- include "granary.checkIngress" .Values.ingress -}}
{{- include "granary.checkCopiesApart" . -}}
{{- end -}}

{{/* Takes a list: a format, and its arguments as texts. */}}
{{- define "granary.fail" -}}
{{- $text := first . -}}
{{- range rest . -}}
  {{- $parts := splitn "%s" 2 $text -}}
  {{- $text = print $parts._0 (toString .) $parts._1 -}}
{{- end -}}
{{- fail (print "\n\n" $text) -}}
{{- end -}}

{{- define "granary.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12
  "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "m" 0.001 -}}
{{- $text := kindIs "string" . | ternary . (toJson .) -}}
{{ mulf (regexFind "^[0-9.]+([eE][+-]?[0-9]+)?" $text) (get $units (regexFind "[A-Za-z]*$" $text)) | int64 }}
{{- end -}}

{{/* What users of Thanos' charts write. */}}
{{- define "granary.checkHabits" -}}
{{- $ours := dict "replicaCount" "hashrings.default.replicas" "replicas" "hashrings.default.replicas"
  "objstoreConfig" "bucket.config" "existingObjstoreSecret" "bucket.existingSecret"
  "receive" "hashrings" "extraFlags" "extraArgs" -}}
{{- range $theirs, $own := $ours -}}
  {{- if hasKey $.Values $theirs -}}
    {{- include "granary.fail" (list "This chart has no value %s. Use %s." $theirs $own) -}}
  {{- end -}}
{{- end -}}
{{- if kindIs "string" .Values.bucket.config -}}
  {{- include "granary.fail" (list "bucket.config is a string. Write it as a map: remove the | after config.") -}}
{{- end -}}
{{- $hashrings := kindIs "map" .Values.hashrings | ternary .Values.hashrings dict | values -}}
{{- range concat (list .Values .Values.query) $hashrings -}}
  {{- if kindIs "string" (.).image -}}
    {{- include "granary.fail" (list "image is %s. Set image.repository and image.tag instead." (quote .image)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkBucket" -}}
{{- $bucket := .Values.bucket -}}
{{- $given := compact (list $bucket.existingSecret $bucket.config $bucket.none) -}}
{{- if not $given -}}
  {{- include "granary.fail" (list `No bucket is configured. Store a Thanos objstore file in a Secret under the key bucket.yml and name it in
bucket.existingSecret, or put the file's content into bucket.config. To run without a bucket, set bucket.none=true.
Samples are then kept only for retention.local, and a lost volume is not repaired.`) -}}
{{- else if gt (len $given) 1 -}}
  {{- include "granary.fail" (list "Set only one of bucket.existingSecret, bucket.config and bucket.none.") -}}
{{- else if and $bucket.config (not (and $bucket.config.type $bucket.config.config)) -}}
  {{- include "granary.fail" (list `bucket.config must be a complete objstore file. Write it as {type: S3, config: {bucket: ..., endpoint: ...}}.`) -}}
{{- end -}}
{{- end -}}

{{/* Takes a list: a tenant's name, and its place in the values. */}}
{{- define "granary.checkIsText" -}}
{{- if not (kindIs "string" (first .)) -}}
  {{- include "granary.fail" (list `%s contains %s, which YAML does not parse as a string. Put the name in quotes, or use --set-string.`
    (last .) (toJson (first .))) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkTenants" -}}
{{- $seen := dict -}}
{{- range .Values.tenants -}}
  {{- include "granary.checkIsText" (list . "tenants") -}}
  {{- if or (not (regexMatch "^[A-Za-z0-9._-]{1,150}$" .)) (has . (list "." "..")) -}}
    {{- include "granary.fail" (list `tenants contains %s. Use up to 150 letters, digits, '.', '_' and '-'. Globs belong in a hashring's tenants.
For a tenant name with other characters, create the token with an entry in users.` (quote .)) -}}
  {{- else if hasKey $seen . -}}
    {{- include "granary.fail" (list "tenants contains %s twice. Remove one." .) -}}
  {{- end -}}
  {{- $_ := set $seen . true -}}
{{- end -}}
{{- range $section, $limits := .Values.limits -}}
  {{- range $tenant, $_ := ($limits).tenants -}}
    {{- if not (regexMatch "^[A-Za-z0-9!_.'():@+~-]{1,150}$" $tenant) -}}
      {{- include "granary.fail" (list "limits.%s.tenants contains %s. Name a single tenant: limits do not support globs." $section (quote $tenant)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkHashringNames" -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" (include "granary.name" .)) -}}
  {{- include "granary.fail" (list `%s is not a valid prefix for the names of Services and pods. Set fullnameOverride to a name of up to 40
lower-case letters, digits and '-' that starts with a letter.` (include "granary.name" . | quote)) -}}
{{- end -}}
{{- if kindIs "slice" .Values.hashrings -}}
  {{- include "granary.fail" (list "hashrings is a list. Write it as a map, keyed by name: {default: {replicas: 3}, hashring-0: {tenants: [a, b]}}.") -}}
{{- else if kindIs "invalid" (.Values.hashrings).default -}}
  {{- include "granary.fail" (list "The hashring default is required, because it bootstraps the cluster. Set hashrings.default.replicas=3.") -}}
{{- end -}}
{{- range $hashring, $_ := .Values.hashrings -}}
  {{- if or (eq $hashring "query") (not (regexMatch "^[a-z]([a-z0-9-]*[a-z0-9])?$" $hashring)) -}}
    {{- include "granary.fail" (list `The hashring name %s cannot be used in pod names. Rename it: use lower-case letters, digits and '-', start with a letter,
and do not call it query.` (quote $hashring)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkRoutes" -}}
{{- $routes := dict -}}
{{- range include "granary.sets" . | fromJson -}}
  {{- $set := . -}}
  {{- range .tenants -}}
    {{- include "granary.checkIsText" (list . (print $set.path ".tenants")) -}}
    {{- if or (not (regexMatch `^([A-Za-z0-9!_.'():@+~*?-]|\[\^?[A-Za-z0-9._-]+\]){1,150}$` .)) (has . (list "." "..")) -}}
      {{- include "granary.fail" (list `%s.tenants contains %s. Give each tenant or glob its own item, such as [a, "team-*"].` $set.path (quote .)) -}}
    {{- else if hasKey $routes . -}}
      {{- include "granary.fail" (list "Tenant %s is listed in %s.tenants and again in %s.tenants. Remove one of them." . (get $routes .) $set.path) -}}
    {{- else if and (regexMatch "^[A-Za-z0-9._-]+$" .) (not $.Values.credentials.existingSecret) (not (has . $.Values.tenants)) -}}
      {{- include "granary.fail" (list "%s.tenants contains %s, which has no token. Correct the name, or add it to the top-level list of tenants." $set.path .) -}}
    {{- end -}}
    {{- $_ := set $routes . $set.path -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkHashring" -}}
{{- $set := .set -}}
{{- $replicas := int $set.replicas -}}
{{- $copies := int $set.replicationFactor -}}
{{- if and (eq $set.hashring "default") (lt $replicas 3) -}}
  {{- include "granary.fail" (list "hashrings.default.replicas is %s, but bootstrapping the cluster requires three nodes. Set it to 3 or more." $replicas) -}}
{{- else if lt $replicas $copies -}}
  {{- include "granary.fail" (list "%s.replicas is %s, too few for %s copies of each sample. Set it to %s or more, or lower replicationFactor."
    $set.path $replicas $copies $copies) -}}
{{- else if and .root.Values.bucket.none (gt $replicas 3) -}}
  {{- include "granary.fail" (list "%s.replicas is %s, but without a bucket a hashring cannot be scaled down again. Set bucket.existingSecret instead of bucket.none, or keep 3 replicas."
    $set.path $replicas) -}}
{{- else if and (not $set.persistence.enabled) .root.Values.bucket.none -}}
  {{- include "granary.fail" (list "%s uses emptyDir without a bucket, so each update would lose samples. Set persistence.enabled=true, or configure a bucket." $set.path) -}}
{{- else if and (not $set.persistence.enabled) (eq $copies 1) -}}
  {{- include "granary.fail" (list "%s uses emptyDir with a single copy, so each update would lose samples. Set persistence.enabled=true, or replicationFactor=2." $set.path) -}}
{{- else if and $set.persistence.enabled (not (regexMatch "^[0-9.]+[MGT]i?$" (toString $set.persistence.size))) -}}
  {{- include "granary.fail" (list "persistence.size of %s is %s. Use a Kubernetes quantity with a unit, such as 50Gi." $set.path (toJson $set.persistence.size)) -}}
{{- else if and $set.persistence.enabled (lt (include "granary.bytes" $set.persistence.size | int64) 1073741824) -}}
  {{- include "granary.fail" (list "persistence.size of %s is %s, too small for the journal. Set it to 1Gi or more." $set.path $set.persistence.size) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkPods" -}}
{{- $set := .set -}}
{{- /* A label of each pod has the StatefulSet's name and 11 more characters. */ -}}
{{- if gt (len .name) 52 -}}
  {{- include "granary.fail" (list "The StatefulSet name %s is longer than 52 characters. Shorten the hashring's name, or set fullnameOverride." .name) -}}
{{- end -}}
{{- if regexMatch "[:@][^/]*$" (trimSuffix "@sha256" $set.image.repository) -}}
  {{- include "granary.fail" (list "image.repository is %s. Move the part after the colon to image.tag." $set.image.repository) -}}
{{- else if not (kindIs "string" $set.image.tag) -}}
  {{- include "granary.checkIsText" (list $set.image.tag "image.tag") -}}
{{- else if and (hasPrefix "sha256:" $set.image.tag) (not (hasSuffix "@sha256" $set.image.repository)) -}}
  {{- include "granary.fail" (list "image.tag is a digest. Put a tag before it, such as 0.8.0@%s." $set.image.tag) -}}
{{- end -}}
{{- with (($set.resources).limits).memory -}}
  {{- $request := ($set.resources.requests).memory | default . -}}
  {{- if lt (include "granary.bytes" . | int64) 134217728 -}}
    {{- include "granary.fail" (list "resources.limits.memory of %s is %s. Set it to 128Mi or more, with a unit such as Mi or Gi." $set.path (toJson .)) -}}
  {{- else if gt (include "granary.bytes" $request | int64) (include "granary.bytes" . | int64) -}}
    {{- include "granary.fail" (list "%s requests %s of memory, above its limit of %s. Set resources.requests.memory and resources.limits.memory to the same value." $set.path $request .) -}}
  {{- end -}}
{{- end -}}
{{- range $label, $_ := $set.podLabels -}}
  {{- if has $label (list "app.kubernetes.io/name" "app.kubernetes.io/instance" "granary/hashring") -}}
    {{- include "granary.fail" (list "podLabels of %s contains %s, which the chart uses to select pods. Remove it." $set.path $label) -}}
  {{- end -}}
{{- end -}}
{{- $ours := dict "hashring" "hashrings" "role" "query.replicas" "tsdb.path" "persistence"
  "receive.replication-factor" "replicationFactor" "receive.hashrings-file" "hashrings"
  "receive.hashrings" "hashrings"
  "receive.limits-config-file" "limits" "objstore.config" "bucket" "objstore.config-file" "bucket"
  "http.config" "users" "http.anonymous" "users" "cluster.secret-file" "credentials"
  "cluster.bootstrap-expect" "hashrings" "node.name" "fullnameOverride" "tsdb.retention" "retention"
  "web.route-prefix" "web" "web.external-prefix" "web"
  "rules.kubernetes" "rules.objects.enabled" "rules.kubernetes-selector" "rules.objects.selector"
  "rules.kubernetes-namespace" "rules.objects.namespaces"
  "eval-interval" "rules.evalInterval" "alert.query-url" "rules.queryUrl"
  "alertmanagers.url" "alertmanagers.urls" "alertmanagers.config" "alertmanagers.config"
  "alertmanagers.config-file" "alertmanagers.existingSecret" -}}
{{- $known := .root.Files.Lines "flags.txt" -}}
{{- range $set.extraArgs -}}
  {{- $flag := splitList "=" . | first | trimPrefix "--" -}}
  {{- with get $ours $flag -}}
    {{- include "granary.fail" (list "extraArgs of %s contains a flag that the chart sets. Remove it, and use the value %s instead." $set.path .) -}}
  {{- end -}}
  {{- if contains " " $flag -}}
    {{- include "granary.fail" (list "extraArgs of %s contains %s. Join the flag and its value with =." $set.path (quote .)) -}}
  {{- else if not (has (trimPrefix "no-" $flag) $known) -}}
    {{- include "granary.fail" (list `extraArgs of %s contains %s, which granary %s does not support. See docs/flags.md and docs/thanos-flags.md.
To use a flag of another version, set it as an environment variable in extraEnv.` $set.path (quote .) $.root.Chart.AppVersion) -}}
  {{- end -}}
{{- end -}}
{{- $isDirectory := eq (dig "type" "" .root.Values.bucket.config | toString | upper) "FILESYSTEM" -}}
{{- if and $isDirectory (not (and $set.extraVolumeMounts (has "--objstore.shared-directory" $set.extraArgs))) -}}
  {{- include "granary.fail" (list `A FILESYSTEM bucket must be a directory that all pods share. Mount it with extraVolumes and
extraVolumeMounts, and add --objstore.shared-directory to extraArgs.`) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkZones" -}}
{{- if and .Values.zones.minDomains (not .Values.zones.required) -}}
  {{- include "granary.fail" (list "Kubernetes accepts zones.minDomains only for a required spread. Set zones.required=true, or remove zones.minDomains.") -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkUsers" -}}
{{- if and .Values.users .Values.credentials.existingSecret -}}
  {{- include "granary.fail" (list "users has no effect when credentials.existingSecret is set. Remove it, and add the users to web.yml in that Secret.") -}}
{{- end -}}
{{- if and .Values.credentials.existingSecret (include "granary.issuers" .) -}}
  {{- include "granary.fail" (list "podTokens and issuers have no effect when credentials.existingSecret is set. Remove them, and add this to web.yml in that Secret:\n\n%s" (include "granary.issuers" .)) -}}
{{- end -}}
{{- $ofPods := (.Values.podTokens).permissions | default list -}}
{{- if and (has "rules" $ofPods) (not (has "read" $ofPods)) -}}
  {{- include "granary.fail" (list "podTokens.permissions has rules, which show all series of the tenant. Add read.") -}}
{{- end -}}
{{- range $issuer := .Values.issuers -}}
  {{- if and ($.Values.podTokens).enabled (or $issuer.kubernetes (eq $issuer.name "kubernetes")) -}}
    {{- include "granary.fail" (list "issuers has an entry for Kubernetes, and podTokens adds another one. Set podTokens.enabled=false, and add a rule with tenants_from: {claim: kubernetes.io.namespace} to your entry.") -}}
  {{- end -}}
  {{- range $issuer.rules -}}
    {{- $reveals := or (has "rules" .permissions) (has "delete" .permissions) -}}
    {{- if or (and $reveals (not (has "read" .permissions))) (and .selectors (ne (toJson .permissions) `["read"]`)) -}}
      {{- include "granary.fail" (list "A rule of issuer %s has the permissions %s. Add read to rules and delete, and use only read with selectors." $issuer.name (toJson .permissions)) -}}
    {{- else if or (not (or .claims .claims_regex .tenants_from)) (eq (empty .tenants) (empty .tenants_from)) -}}
      {{- include "granary.fail" (list "A rule of issuer %s is incomplete. Give it either tenants_from, or tenants with claims or claims_regex." $issuer.name) -}}
    {{- end -}}
  {{- end -}}
  {{- range list $issuer.keys_file (($issuer.http_config).tls_config).ca_file ($issuer.login).client_secret_file ($issuer.login).cookie_secret_file | compact -}}
    {{- if not (or (hasPrefix "/" .) (eq . "secret")) -}}
      {{- include "granary.fail" (list "issuers names the file %s, which the pods do not have. Mount it with extraVolumes and extraVolumeMounts, and give its absolute path." .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $name, $user := .Values.users -}}
  {{- if and ($user).selectors (ne (toJson ($user).permissions) `["read"]`) -}}
    {{- include "granary.fail" (list "users.%s has selectors, which restrict only reads. Set its permissions to [read]." $name) -}}
  {{- end -}}
  {{- if or (has $name (list "admin" "ops" "prometheus" "grafana")) (hasPrefix "tenant-" $name) -}}
    {{- include "granary.fail" (list "users.%s has a reserved name. The chart uses admin, ops, prometheus, grafana and tenant-*. Rename the user." $name) -}}
  {{- else if not (regexMatch "^[A-Za-z0-9][A-Za-z0-9._-]{0,99}$" $name) -}}
    {{- include "granary.fail" (list "users contains %s. Rename the user: use letters, digits, '.', '_' and '-'." (quote $name)) -}}
  {{- end -}}
  {{- range ($user).tenants -}}
    {{- include "granary.checkIsText" (list . (printf "users.%s.tenants" $name)) -}}
    {{- if not (regexMatch `^(\*|[A-Za-z0-9!_.'():@+~-]{1,150})$` .) -}}
      {{- include "granary.fail" (list `users.%s.tenants contains %s. List each tenant by name, or write "*" for all tenants.` $name (quote .)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a list: a retention, its place in the values, and the fewest hours. */}}
{{- define "granary.checkDuration" -}}
{{- $text := toString (first .) -}}
{{- $hours := mul (regexFind "^[0-9]+" $text | atoi) (get (dict "h" 1 "d" 24 "w" 168 "y" 8760) (regexFind ".$" $text)) -}}
{{- if or (not (regexMatch "^[0-9]+[hdwy]$" $text)) (and $hours (lt $hours (last .))) -}}
  {{- include "granary.fail" (list "%s is %s. Use at least %sh, with the unit h, d, w or y, such as 90d. Use 0d to keep samples forever."
    (index . 1) $text (last .)) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkRetention" -}}
{{- include "granary.checkDuration" (list .Values.retention.local "retention.local" 2) -}}
{{- range $key, $time := omit .Values.retention "local" -}}
  {{- include "granary.checkDuration" (list $time (print "retention." $key) 24) -}}
  {{- if and $.Values.bucket.none (not (hasPrefix "0" $time)) -}}
    {{- include "granary.fail" (list "retention.%s applies to the bucket, but no bucket is configured. Set retention.local instead." $key) -}}
  {{- end -}}
{{- end -}}
{{- range $tenant, $times := ((.Values.limits).retention).tenants -}}
  {{- range $key, $time := $times -}}
    {{- include "granary.checkDuration" (list $time (printf "limits.retention.tenants.%s.%s" $tenant $key) 24) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkAddOns" -}}
{{- range $key, $kind := dict "podMonitor" "PodMonitor" "alerts" "PrometheusRule" -}}
  {{- $api := print "monitoring.coreos.com/v1/" $kind -}}
  {{- if and (get $.Values $key).enabled (not ($.Capabilities.APIVersions.Has $api)) -}}
    {{- include "granary.fail" (list `The cluster does not have the %s resource. Install the Prometheus Operator first, or set %s.enabled=false.
With helm template, add --api-versions=%s.` $kind $key $api) -}}
  {{- end -}}
{{- end -}}
{{- range $key, $prefix := .Values.web -}}
  {{- if not (regexMatch "^(/[A-Za-z0-9._~-]+)*/?$" $prefix) -}}
    {{- include "granary.fail" (list "web.%s is %s. Use a path such as /granary." $key (quote $prefix)) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkIngress" -}}
{{- if not .enabled -}}
{{- else if not (regexMatch `^(\*\.)?[a-z0-9.-]+$` .host) -}}
  {{- include "granary.fail" (list "ingress.host is %s. Set it to a host name such as granary.example.org." (quote .host)) -}}
{{- else if and .tlsSecret .withoutTls -}}
  {{- include "granary.fail" (list "Set only one of ingress.tlsSecret and ingress.withoutTls.") -}}
{{- else if not (or .tlsSecret .withoutTls) -}}
  {{- include "granary.fail" (list `The Ingress has no certificate, so tokens and passwords would be sent in plain text. Set ingress.tlsSecret to the name of
a TLS Secret. If a load balancer terminates TLS, set ingress.withoutTls=true.`) -}}
{{- end -}}
{{- end -}}

{{/* No default fits all: a required spread leaves pods pending, and a preferred one can lose samples. */}}
{{- define "granary.checkCopiesApart" -}}
{{- range include "granary.sets" . | fromJson -}}
  {{- $needsMachines := and .hashring (gt (int .replicationFactor) 1) (lt (int $.Values.zones.minDomains) 2) -}}
  {{- if and $needsMachines (kindIs "invalid" .minDomains) -}}
    {{- include "granary.fail" (list `minDomains is not set, so all copies of a sample in hashring %s could share one machine and be lost with it.
Set minDomains=3 to keep pods pending until there are three machines. To let them share one, as in a trial, set minDomains=0.` .hashring) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
