{{- if .Values.networkPolicy.enabled -}}
# Clients must also log in; this policy keeps all others away from the ports.
# The ports are numbers because OVN-Kubernetes, the default on OpenShift, does not support names.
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
        - {port: 10901}
    {{- with .Values.networkPolicy.writeFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - {port: 19291}
    {{- end }}
    {{- with .Values.networkPolicy.queryFrom }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - {port: 10902}
    {{- end }}
{{- end }}
