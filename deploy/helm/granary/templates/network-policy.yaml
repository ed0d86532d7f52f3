{{- if .Values.networkPolicy.enabled -}}
# Users log in. This keeps everybody else away from the ports in the first place.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "granary.name" . }}
  labels: {{- include "granary.labels" . | nindent 4 }}
spec:
  podSelector: {{- include "granary.allPods" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{- include "granary.allPods" . | nindent 12 }}
      ports:
        - {port: grpc}
    {{- with .Values.networkPolicy.writeFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - {port: remote-write}
    {{- end }}
    {{- with .Values.networkPolicy.queryFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - {port: http}
    {{- end }}
{{- end }}
