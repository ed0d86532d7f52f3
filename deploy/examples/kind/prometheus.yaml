# A tenant's Prometheus, which scrapes itself. Apply it in the namespace of each tenant: the token in
# that namespace's Secret `granary-token` decides which tenant it writes as.
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: tenant}
spec:
  serviceAccountName: prometheus
  serviceMonitorSelector: {}
  remoteWrite:
    - url: http://granary.granary.svc:19291/api/v1/receive
      authorization: {credentials: {name: granary-token, key: token}}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65534
    runAsGroup: 65534
    fsGroup: 65534
    seccompProfile: {type: RuntimeDefault}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: prometheus}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: prometheus}
  endpoints:
    - {port: web, interval: 5s}
---
apiVersion: v1
kind: Service
metadata:
  name: prometheus
  labels: {app.kubernetes.io/name: prometheus}
spec:
  selector: {prometheus: tenant}
  ports:
    - {name: web, port: 9090, targetPort: web}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: prometheus}
rules:
  - {apiGroups: [""], resources: [services, endpoints, pods], verbs: [get, list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: prometheus}
subjects:
  - {kind: ServiceAccount, name: prometheus}
