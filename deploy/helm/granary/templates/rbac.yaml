{{- $name := include "granary.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "granary.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
# A terminating pod checks whether its StatefulSet is being scaled down.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "granary.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    {{- /* The last query nodes ask after their StatefulSet is deleted. */}}
    {{- $names := include "granary.sets" . | fromJson | keys }}
    resourceNames: {{ append $names (print $name "-query") | uniq | sortAlpha | toJson }}
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "granary.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}
{{- $readsObjects := ((.Values.rules).objects).enabled }}
{{- if or .Values.zones.fromNodes $readsObjects }}
{{- /* These objects have no namespace, so their names include it. */}}
{{- $global := print $name ":" .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $global }}
  labels: {{- include "granary.labels" . | nindent 4 }}
rules:
  {{- if .Values.zones.fromNodes }}
  # A starting pod reads the zone of its machine.
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  {{- end }}
  {{- if $readsObjects }}
  # One pod follows the rules, and tells their authors of mistakes.
  - {apiGroups: [monitoring.coreos.com], resources: [prometheusrules], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $global }}
  labels: {{- include "granary.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $global }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
