{{/* Values that conflict with the state of the cluster. Under `helm template`, lookup finds nothing. */}}

{{- define "granary.checkCluster" -}}
{{- if include "granary.isOnline" . -}}
  {{- if .Values.verifySecrets }}{{ include "granary.checkSecrets" . }}{{ end -}}
  {{- include "granary.checkOwners" . -}}
  {{- $sets := include "granary.sets" . | fromJson -}}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
    {{- $labels := .metadata.labels | default dict -}}
    {{- if and (eq (get $labels "app.kubernetes.io/name") "granary") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) -}}
      {{- $context := dict "root" $ "old" . "set" (get $sets .metadata.name) -}}
      {{- include "granary.checkKept" $context -}}
      {{- include "granary.checkVolumes" $context -}}
      {{- include "granary.checkState" $context -}}
      {{- include "granary.checkClusterSecret" $context -}}
      {{- include "granary.checkScaleDown" $context -}}
    {{- end -}}
  {{- end -}}
  {{- /* Values reused from an older release lack this key. */ -}}
  {{- if ne (toString .Values.verifyPodsReady) "false" -}}
    {{- include "granary.checkRollout" . -}}
    {{- include "granary.checkSpread" . -}}
  {{- end -}}
{{- else if not (or .Values.credentials.existingSecret .Values.credentials.offline) -}}
  {{- include "granary.fail" (list `Helm cannot look up the existing credentials, as happens with helm template, Argo CD or a client-side dry run.
Each run would replace all tokens and split the cluster. Create a Secret with deploy/kubernetes/make-secret,
and name it in credentials.existingSecret. If you only want to read the output, set credentials.offline=true.`) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkSecrets" -}}
{{- with .Values.bucket.existingSecret -}}
  {{- $data := (lookup "v1" "Secret" $.Release.Namespace .).data | default dict -}}
  {{- if not $data -}}
    {{- include "granary.fail" (list "bucket.existingSecret refers to %s, which does not exist. Create it first:\n  kubectl create secret generic -n %s %s --from-file=%s"
      . $.Release.Namespace . $.Values.bucket.key) -}}
  {{- else if not (hasKey $data $.Values.bucket.key) -}}
    {{- include "granary.fail" (list "The Secret %s has no key %s. Set bucket.key to one of: %s." . $.Values.bucket.key (keys $data | sortAlpha | join ", ")) -}}
  {{- end -}}
{{- end -}}
{{- with (.Values.alertmanagers).existingSecret -}}
  {{- $key := include "granary.alertmanagersKey" $ -}}
  {{- if not (hasKey ((lookup "v1" "Secret" $.Release.Namespace .).data | default dict) $key) -}}
    {{- include "granary.fail" (list "alertmanagers.existingSecret refers to %s, which is missing or has no key %s. Set alertmanagers.key, or create it first:\n  kubectl create secret generic -n %s %s --from-file=%s"
      . $key $.Release.Namespace . $key) -}}
  {{- end -}}
{{- end -}}
{{- with $name := .Values.credentials.existingSecret -}}
  {{- $data := (lookup "v1" "Secret" $.Release.Namespace $name).data | default dict -}}
  {{- $keys := list "secret" "web.yml" "login.yml" -}}
  {{- if or $.Values.podMonitor.enabled $.Values.grafana.dataSources.enabled -}}
    {{- $keys = append $keys "grafana-token" -}}
  {{- end -}}
  {{- range $keys -}}
    {{- if not (hasKey $data .) -}}
      {{- include "granary.fail" (list "credentials.existingSecret refers to %s, which is missing or has no key %s. Create it first:\ndeploy/kubernetes/make-secret prints a Secret with all required keys." $name .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Helm overwrites or deletes a Secret that it considers its own. */}}
{{- define "granary.checkOwners" -}}
{{- $owner := "meta.helm.sh/release-name" -}}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "granary.credentialsSecret" .) -}}
{{- if and $secret (not .Values.credentials.existingSecret) (not (dig "annotations" $owner "" $secret.metadata)) -}}
  {{- include "granary.fail" (list "The Secret %s already exists, but the chart did not create it. Set credentials.existingSecret=%s to keep its users."
    $secret.metadata.name $secret.metadata.name) -}}
{{- end -}}
{{- range $section := list "bucket" "alertmanagers" -}}
  {{- $name := print (include "granary.name" $) "-" $section -}}
  {{- if eq ((index $.Values $section).existingSecret | default "") $name -}}
    {{- if eq (dig "metadata" "annotations" $owner "" (lookup "v1" "Secret" $.Release.Namespace $name)) $.Release.Name -}}
      {{- include "granary.fail" (list "The Secret %s was created from %s.config, so this upgrade would delete it. Create a Secret with a different name for %s.existingSecret."
        $name $section $section) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Pods with different secrets do not trust each other. */}}
{{- define "granary.checkClusterSecret" -}}
{{- $namespace := .old.metadata.namespace -}}
{{- $name := include "granary.credentialsSecret" .root -}}
{{- range .old.spec.template.spec.volumes -}}
  {{- if and (eq .name "cluster") (ne .secret.secretName $name) -}}
    {{- $before := dig "data" "secret" "" (lookup "v1" "Secret" $namespace .secret.secretName) | b64dec | trim -}}
    {{- $after := dig "data" "secret" "" (lookup "v1" "Secret" $namespace $name) | b64dec | trim -}}
    {{- if and $before (ne $before $after) -}}
      {{- include "granary.fail" (list "Pods that use the Secret %s would be unable to join the running pods. Copy the key secret from %s into it, or set credentials.existingSecret=%s."
        $name .secret.secretName .secret.secretName) -}}
    {{- end -}}
  {{- else if and (eq .name "cluster") (dig "status" "readyReplicas" 0 $.old) -}}
    {{- $data := (lookup "v1" "Secret" $namespace $name).data -}}
    {{- if and $data (not $data.secret) -}}
      {{- include "granary.fail" (list `The Secret %s has lost its key secret. Pods get a new one at different times, and distrust each other meanwhile.
Restore the key, and rotate it in three steps as docs/how-to/run-on-kubernetes.md describes. If it is gone for good, accept
an outage: scale all StatefulSets to 0, and upgrade again.` $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkKept" -}}
{{- $old := .old.metadata -}}
{{- $hashring := dig "labels" "granary/hashring" "default" .old.spec.template.metadata -}}
{{- if and (not .set) (hasKey .root.Values.hashrings $hashring) (not (kindIs "invalid" (get .root.Values.hashrings $hashring))) -}}
  {{- include "granary.fail" (list "The StatefulSet %s would be renamed and lose its volumes. Set fullnameOverride back to its previous value." $old.name) -}}
{{- else if not .set -}}
  {{- $pods := list -}}
  {{- range until (int .old.spec.replicas) }}{{ $pods = append $pods (printf "%s-%d" $old.name .) }}{{ end -}}
  {{- include "granary.fail" (list `Hashring %s is missing from the values, but its pods may hold samples that are not in the bucket yet.
To remove it, first upgrade with hashrings.%s.tenants=[], and wait until "tenant ls" shows no route to it. Then run:
  %s ring drain %s %s
  kubectl delete statefulset -n %s %s
Finally, upgrade without the hashring.`
    $hashring $hashring (include "granary.exec" .root) (join " " $pods) (include "granary.login" .root) $old.namespace $old.name) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkVolumes" -}}
{{- $old := .old.metadata -}}
{{- $new := .set.persistence -}}
{{- $claim := .old.spec.volumeClaimTemplates | default list | first -}}
{{- $orphan := printf "kubectl delete statefulset -n %s %s --cascade=orphan" $old.namespace $old.name -}}
{{- if ne (empty $claim) (not $new.enabled) -}}
  {{- include "granary.fail" (list "Kubernetes cannot change persistence.enabled of %s in place. Revert it, or run this command and upgrade again. The pods then get empty disks one at a time:\n  %s"
    .set.path $orphan) -}}
{{- else if $claim -}}
  {{- $size := $claim.spec.resources.requests.storage -}}
  {{- $class := $claim.spec.storageClassName | default "" -}}
  {{- if ne (include "granary.bytes" $size) (include "granary.bytes" $new.size) -}}
    {{- include "granary.fail" (list `Kubernetes cannot change persistence.size of %s from %s to %s in place. Revert it, or expand the
volume claim of each pod, delete the StatefulSet without its pods, and upgrade again:
  kubectl patch pvc -n %s data-%s-0 -p '{"spec": {"resources": {"requests": {"storage": "%s"}}}}'
  %s` .set.path $size $new.size $old.namespace $old.name $new.size $orphan) -}}
  {{- else if ne $class ($new.storageClass | default "") -}}
    {{- include "granary.fail" (list "Kubernetes cannot change persistence.storageClass of %s in place. Set it back to %s, or run this command and upgrade again. Only new claims get the new class:\n  %s"
      .set.path (quote $class) $orphan) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The cluster remembers its copies and its bucket. Annotations say what the chart gave it. */}}
{{- define "granary.checkState" -}}
{{- $old := .old.metadata -}}
{{- $exec := include "granary.exec" .root -}}
{{- $login := include "granary.login" .root -}}
{{- $annotate := printf "kubectl annotate statefulset -n %s %s --overwrite" $old.namespace $old.name -}}
{{- $copies := int .set.replicationFactor | toString -}}
{{- $before := dig "annotations" "granary/replication-factor" $copies $old -}}
{{- if ne $before $copies -}}
  {{- include "granary.fail" (list `%s keeps %s copies, and the chart does not change that by itself. Revert replicationFactor, or run these commands and upgrade again:
  %s ring set %s --replication-factor=%s %s
  %s granary/replication-factor=%s` .set.path $before $exec .set.hashring $copies $login $annotate $copies) -}}
{{- else if and .root.Values.bucket.none (eq (dig "annotations" "granary/bucket" "" $old) "true") -}}
  {{- include "granary.fail" (list `The cluster has a bucket, and a node without it does not become ready. Configure the bucket again. To give up the history in it, run these commands and upgrade again:
  %s bucket forget %s
  %s granary/bucket=false` $exec $login $annotate) -}}
{{- end -}}
{{- end -}}

{{/* Takes a pod. Not empty if it is ready. */}}
{{- define "granary.isReady" -}}
{{- range dig "status" "conditions" list . -}}
  {{- if and (eq .type "Ready") (eq .status "True") }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Kubernetes replaces the pods of a StatefulSet from the highest ordinal down. It waits for the pods
that it has replaced, but ignores all others and the disruption budget. So a pod that is down is
harmless only if it is replaced before any ready one, as when an upgrade corrects a wrong image.
*/}}
{{- define "granary.checkRollout" -}}
{{- $namespace := .Release.Namespace -}}
{{- $stopped := list -}}
{{- $down := list -}}
{{- range $name, $set := include "granary.sets" . | fromJson -}}
  {{- if $set.hashring -}}
    {{- $old := lookup "apps/v1" "StatefulSet" $namespace $name -}}
    {{- $checksum := include "granary.podChecksum" (dict "root" $ "set" $set) -}}
    {{- $changes := ne $checksum (dig "metadata" "annotations" "granary/pod-checksum" "" $old) -}}
    {{- $isReplacedFirst := $changes -}}
    {{- range until (min $set.replicas (dig "spec" "replicas" $set.replicas $old) | int) | reverse -}}
      {{- $podName := printf "%s-%d" $name . -}}
      {{- $pod := lookup "v1" "Pod" $namespace $podName -}}
      {{- if and (include "granary.isReady" $pod) (not $pod.metadata.deletionTimestamp) -}}
        {{- $isReplacedFirst = false -}}
        {{- if $changes }}{{ $stopped = append $stopped $podName }}{{ end -}}
      {{- else if not $isReplacedFirst -}}
        {{- $down = append $down $podName -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if and $stopped $down -}}
  {{- include "granary.fail" (list `These pods are not ready: %s. This upgrade would also stop %s, and with two pods down, writes
may fail and samples on an emptyDir may be lost. Wait until all pods are ready, and upgrade again.
If the pods need this upgrade to recover, add --set verifyPodsReady=false, and then delete those that are not ready.`
    (sortAlpha $down | join ", ") (first $stopped)) -}}
{{- end -}}
{{- end -}}

{{- define "granary.checkScaleDown" -}}
{{- $old := .old.metadata -}}
{{- $replicas := int .set.replicas -}}
{{- range untilStep $replicas (int .old.spec.replicas) 1 -}}
  {{- $name := printf "%s-%d" $old.name . -}}
  {{- $pod := lookup "v1" "Pod" $old.namespace $name -}}
  {{- if $.root.Values.bucket.none -}}
    {{- include "granary.fail" (list "Without a bucket, %s cannot hand over its samples. Set %s.replicas back to %s, or add a bucket first."
      $name $.set.path $.old.spec.replicas) -}}
  {{- else if and (eq (dig "status" "phase" "" $pod) "Running") (not (include "granary.isReady" $pod)) -}}
    {{- include "granary.fail" (list `%s is not ready, so it may fail to hand over its samples. Wait until it is, and upgrade again.
If it is already drained or permanently lost, remove it manually:
  kubectl scale statefulset -n %s %s --replicas=%s` $name $old.namespace $old.name $replicas) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
