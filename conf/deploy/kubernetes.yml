# A cluster in Kubernetes, each node with a disk of its own. Build and push the image first (Dockerfile), then put its
# name, the size of the disks and two secrets below, each from `openssl rand -hex 32`. No pod starts while one is empty.
# This file is generated from the Helm chart, which also has TLS, the Sentinel port and Prometheus's objects.
#
#   kubectl apply -f conf/deploy/kubernetes.yml
#   kubectl exec makoredis-0 -- makoctl status
#
# Make every later change in your copy, and apply it with the script, which restarts the outdated pods one at a time:
#
#   sh conf/deploy/kubernetes-update.sh -f conf/deploy/kubernetes.yml
#
# That includes the Secrets and `replicas`. Do not use `kubectl scale`: the next `kubectl apply` would take the added
# pods away at once. docs/kubernetes.md has the rest.
apiVersion: v1
kind: Secret
metadata:
  name: makoredis
stringData:
  # The clients' password. `makoctl` in a pod logs in with it.
  password: ""
  # The secret that nodes prove to each other.
  masterauth: ""
---
apiVersion: v1
kind: Secret
metadata:
  name: makoredis-configuration
stringData:
  makoredis.yml: |
    cluster: makoredis
    # One shard is the fastest on three pods. With more pods, add shards: `makoctl add-shard`, then `makoctl rebalance`.
    # A cluster that exists keeps the shards that it has.
    shards: 1
    replication_factor: 3
    parameters:
      requirepass: {file: /conf/password}
      masterauth: {file: /conf/masterauth}
      # The container needs 1.3 x maxmemory + maxmemory-clients + 0.5 GB.
      maxmemory: "2218mb"
      maxmemory-clients: "256mb"
---
# For clients: any node takes any command, so it does not matter whom they get.
apiVersion: v1
kind: Service
metadata:
  name: redis
spec:
  selector: {"app":"makoredis"}
  ports:
    - {name: redis, port: 6379, targetPort: 6380}
---
# The nodes' names. They have to be known before a node is ready: it is ready when it has found the others.
apiVersion: v1
kind: Service
metadata:
  name: makoredis
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {"app":"makoredis"}
  ports:
    - {name: redis, port: 6380}
    - {name: peers, port: 16380}
    - {name: http, port: 9380}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: makoredis
spec:
  serviceName: makoredis
  replicas: 3
  # All at once: pods that start together, at first or after an outage, wait for each other.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate does not wait for a pod that is already down, and may take a second one.
  updateStrategy: {type: OnDelete}
  minReadySeconds: 10
  selector:
    matchLabels: {"app":"makoredis"}
  template:
    metadata:
      labels: {"app":"makoredis"}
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
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {"app":"makoredis"}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # DoNotSchedule is stricter, but starts no pod on machines without a zone label.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {"app":"makoredis"}
      containers:
        - name: makoredis
          image: makoredis
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          args:
            - --config=/conf/makoredis.yml
            - --dir=/data
            - --port=6380
            - --http-port=9380
            - --bind=* -::*
            - --announce-host=$(POD_NAME).makoredis.$(POD_NAMESPACE).svc
            - --zone=$(ZONE)
            - --join=makoredis-0.makoredis:6380,makoredis-1.makoredis:6380,makoredis-2.makoredis:6380
            - --join=makoredis:6380
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # The planner puts a shard's replicas into different zones. From 1.35 on, Kubernetes copies this label from
            # the machine to the pod (PodTopologyLabelsAdmission). Where it is empty, zones are not considered.
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - name: MAKOREDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: makoredis, key: password}
          # A node serves on one thread, and compacts on another. It has no CPU limit, because throttling delays heartbeats.
          resources:
            requests: {cpu: "1", memory: 4Gi}
            limits: {memory: 4Gi}
          ports:
            - {name: redis, containerPort: 6380}
            - {name: peers, containerPort: 16380}
            - {name: http, containerPort: 9380}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
          # Reading a large data set takes its time; after that a node answers within seconds.
          startupProbe:
            httpGet: {path: /live, port: http}
            failureThreshold: 600
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /live, port: http}
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts:
            - {name: conf, mountPath: /conf, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: conf
          projected:
            sources:
              - secret: {name: makoredis-configuration}
              - secret:
                  name: makoredis
                  items: [{key: password, path: password}, {key: masterauth, path: masterauth}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
---
# Maintenance takes one machine at a time: two of a shard's three replicas are a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: makoredis
spec:
  maxUnavailable: 1
  # Otherwise no pod could be evicted while two are not ready, and a repaired template would never arrive.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {"app":"makoredis"}
