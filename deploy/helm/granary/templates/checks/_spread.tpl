{{/*
The scheduler checks a required spread again whenever a pod restarts. If an emptier machine or zone
has appeared since, the pod may run only there, where its volume may be unable to follow.
*/}}
{{- define "granary.checkSpread" -}}
{{- $zones := .Values.zones -}}
{{- /* Helm fails if it may not list machines. With fromNodes, it has rights beyond the namespace. */ -}}
{{- $checksZones := and $zones.required $zones.fromNodes -}}
{{- range $name, $set := include "granary.sets" . | fromJson -}}
  {{- /* A template cannot tell which machines a node affinity admits. */ -}}
  {{- $hasAffinity := (($set.affinity).nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution -}}
  {{- if and $set.hashring (or $set.minDomains $checksZones) (not $hasAffinity) -}}
    {{- $old := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name -}}
    {{- $checksum := include "granary.podChecksum" (dict "root" $ "set" $set) -}}
    {{- if and $old (ne $checksum (dig "metadata" "annotations" "granary/pod-checksum" "" $old)) -}}
      {{- $machines := list -}}
      {{- range until (int $set.replicas) -}}
        {{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) -}}
        {{- with dig "spec" "nodeName" "" $pod }}{{ $machines = append $machines . }}{{ end -}}
      {{- end -}}
      {{- if and $set.minDomains (lt (len (uniq $machines)) (len $machines)) -}}
        {{- include "granary.checkSkew" (dict "set" $set "machines" $machines "key" "kubernetes.io/hostname"
          "minDomains" $set.minDomains "remedy" (printf "%s.minDomains=0" $set.path)) -}}
      {{- end -}}
      {{- if $checksZones -}}
        {{- include "granary.checkSkew" (dict "set" $set "machines" $machines "key" "topology.kubernetes.io/zone"
          "minDomains" $zones.minDomains "remedy" "zones.required=false,zones.minDomains=0") -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes `set`, the `machines` of its pods, the `key` and `minDomains` of a spread, and a `remedy`. */}}
{{- define "granary.checkSkew" -}}
{{- $counts := dict -}}
{{- range $machine := (lookup "v1" "Node" "" "").items -}}
  {{- $domain := dig "metadata" "labels" $.key "" $machine -}}
  {{- if and $domain (not (include "granary.excludes" (dict "set" $.set "machine" $machine))) -}}
    {{- $pods := sub (len $.machines) (len (without $.machines $machine.metadata.name)) -}}
    {{- $_ := set $counts $domain (add (get $counts $domain | default 0) $pods) -}}
  {{- end -}}
{{- end -}}
{{- $most := 0 -}}
{{- $fewest := len .machines -}}
{{- $fullest := "" -}}
{{- $emptiest := "" -}}
{{- range $domain, $pods := $counts -}}
  {{- if gt $pods $most }}{{ $most = $pods }}{{ $fullest = $domain }}{{ end -}}
  {{- if lt $pods $fewest }}{{ $fewest = $pods }}{{ $emptiest = $domain }}{{ end -}}
{{- end -}}
{{- if lt (len $counts) (int .minDomains) -}}
  {{- $fewest = 0 -}}
  {{- $emptiest = "those that minDomains still waits for" -}}
{{- end -}}
{{- if gt (sub $most $fewest) 1 -}}
  {{- include "granary.fail" (list `The pods of hashring %s are spread unevenly by %s: %s in %s, %s in %s.
This upgrade restarts them, and a pod that cannot move would stay pending. Set %s to make the spread a preference.
If the pods and their volumes can move, add --set verifyPodsReady=false instead.`
    .set.hashring .key $most $fullest $fewest $emptiest .remedy) -}}
{{- end -}}
{{- end -}}

{{/* Takes `set` and `machine`. Not empty if a label or a taint keeps the pods off the machine. */}}
{{- define "granary.excludes" -}}
{{- range $label, $value := .set.nodeSelector -}}
  {{- if ne (dig "metadata" "labels" $label "" $.machine) $value }}true{{ end -}}
{{- end -}}
{{- range $taint := dig "spec" "taints" list .machine -}}
  {{- $isTolerated := eq $taint.effect "PreferNoSchedule" -}}
  {{- range $.set.tolerations -}}
    {{- $hasValue := or (eq (.operator | default "") "Exists") (eq (.value | default "") ($taint.value | default "")) -}}
    {{- if and $hasValue (eq (.key | default $taint.key) $taint.key) (eq (.effect | default $taint.effect) $taint.effect) -}}
      {{- $isTolerated = true -}}
    {{- end -}}
  {{- end -}}
  {{- if not $isTolerated }}true{{ end -}}
{{- end -}}
{{- end -}}
