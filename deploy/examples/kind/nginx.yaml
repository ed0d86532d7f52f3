# A tenant's proxy. Apply it in the tenant's namespace. It adds the headers in the Secret
# `nginx-tenant`, so every pod that reaches it writes as that tenant.
apiVersion: v1
kind: ConfigMap
metadata: {name: nginx}
data:
  # deploy/nginx/README.md explains the settings.
  nginx.conf: |
    daemon off;
    pid /tmp/nginx.pid;
    error_log stderr warn;
    events {}
    http {
      access_log off;
      client_max_body_size 32m;
      client_body_buffer_size 1m;
      # The root file system is read-only.
      client_body_temp_path /tmp/body;
      proxy_temp_path /tmp/proxy;
      fastcgi_temp_path /tmp/fastcgi;
      scgi_temp_path /tmp/scgi;
      uwsgi_temp_path /tmp/uwsgi;

      upstream granary {
        server granary.granary.svc:19291;
        keepalive 16;
      }
      server {
        listen 8080;
        location = /api/v1/receive {
          proxy_pass http://granary;
          proxy_http_version 1.1;
          proxy_set_header Connection "";
          proxy_next_upstream off;
          include /etc/tenant/headers.conf;
        }
        location = /ready { return 200; }
        location / { return 404; }
      }
    }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: nginx}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: nginx}
  policyTypes: [Ingress]
  ingress:
    # Only pods of this namespace.
    - from: [{podSelector: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: nginx}
spec:
  selector: {app.kubernetes.io/name: nginx}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: nginx}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: nginx}
  template:
    metadata:
      labels: {app.kubernetes.io/name: nginx}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 101
        runAsGroup: 101
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: nginx
          image: nginx:1.28-alpine
          command: [nginx, -e, stderr, -c, /etc/nginx/nginx.conf]
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: 10m, memory: 16Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/nginx, readOnly: true}
            - {name: tenant, mountPath: /etc/tenant, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: nginx}}
        - {name: tenant, secret: {secretName: nginx-tenant}}
        - {name: tmp, emptyDir: {}}
