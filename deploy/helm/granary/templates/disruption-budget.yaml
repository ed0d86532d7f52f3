{{- if .Values.podDisruptionBudget.enabled -}}
# One budget for all pods: the Raft voters are spread over the hashrings.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "granary.name" . }}
  labels: {{- include "granary.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {{- include "granary.allPods" . | nindent 4 }}
{{- end }}
