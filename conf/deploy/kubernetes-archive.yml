# Continuous backup of the cluster in kubernetes.yml (docs/backup.md). Put the image, the bucket and the secrets below;
# take the key from `openssl rand -hex 32`. This file is generated from the Helm chart.
#
#   kubectl apply -f conf/deploy/kubernetes-archive.yml
#   kubectl exec deploy/makoredis-archive -- makoctl archive-status --key-file /secret/key s3://bucket/prod
apiVersion: v1
kind: Secret
metadata:
  name: makoredis-archive
stringData:
  # Keep a copy of the key outside this cluster: a restore needs it.
  key: ""
---
apiVersion: v1
kind: Secret
metadata:
  name: makoredis-archive-s3
stringData:
  AWS_ACCESS_KEY_ID: ""
  AWS_SECRET_ACCESS_KEY: ""
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: makoredis-archive
spec:
  # A second archiver would be refused.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: makoredis-archive}
  template:
    metadata:
      labels: {"app":"makoredis-archive"}
    spec:
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      # Kubernetes would name variables after the services, such as MAKOREDIS_PORT.
      enableServiceLinks: false
      containers:
        - name: archive
          image: makoredis
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          command: [makoctl]
          args:
            - --host=redis
            - --port=6379
            - archive
            - "--keep=7d"
            - --key-file=/secret/key
            - "s3://bucket/prod"
          env:
            - name: MAKOREDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: makoredis, key: password}
            - name: AWS_ACCESS_KEY_ID
              valueFrom:
                secretKeyRef: {name: makoredis-archive-s3, key: AWS_ACCESS_KEY_ID, optional: true}
            - name: AWS_SECRET_ACCESS_KEY
              valueFrom:
                secretKeyRef: {name: makoredis-archive-s3, key: AWS_SECRET_ACCESS_KEY, optional: true}
            - {name: AWS_DEFAULT_REGION, value: "us-east-1"}
            - {name: XDG_STATE_HOME, value: /tmp}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: secret
          secret:
            secretName: makoredis-archive
            defaultMode: 0440
            items: [{key: key, path: key}]
