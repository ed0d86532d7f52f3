{{- if .Values.ingress.enabled -}}
{{- $ingress := .Values.ingress -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "granary.name" . }}
  labels: {{- include "granary.labels" . | nindent 4 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls: [{hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }}}]
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          {{- range list "/api/v1/receive" "/api/v1/write" "/api/v1/push" "/api/prom/push"
            "/v1/metrics" "/otlp/v1/metrics" "/api/v1/otlp" "/api/v1/otlp/v1/metrics" }}
          - path: {{ . }}
            pathType: Exact
            backend: {service: {name: {{ include "granary.name" $ }}, port: {name: remote-write}}}
          {{- end }}
          - path: {{ include "granary.routePrefix" . | default "/" }}
            pathType: Prefix
            backend: {service: {name: {{ include "granary.queryService" . }}, port: {name: http}}}
{{- end }}
