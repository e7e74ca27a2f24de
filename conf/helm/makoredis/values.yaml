# docs/kubernetes.md has the steps. values.schema.json refuses a misspelled key.

# For a parent chart's `condition`. This chart does not read it.
enabled: true
# The name of the StatefulSet, with which the other objects' names begin. Never change it: the volumes have it too.
# The default is the release's name. As a dependency, the chart adds its own name or its alias, as in `shop-cache`.
fullnameOverride: ""

# Build and push the image yourself, from the project's Dockerfile.
image: makoredis
imagePullPolicy: ""
imagePullSecrets: []

# The number of nodes. Lower it by one at a time, and never below three.
replicas: 3
# The shards of a new cluster. One is the fastest on three nodes. A running cluster gets more by `makoctl add-shard`.
shards: 1

resources:
  cpu: "1"
  # Each node's request and limit. `maxmemory` and `maxmemory-clients` follow from it.
  memory: 4Gi
storage:
  # Kubernetes refuses to change these two later.
  size: 20Gi
  className: ""

# Redis's parameters, such as `maxmemory-policy: allkeys-lru`. They override those of the chart.
parameters: {}

# The Service for clients. The default is the StatefulSet's name with `-clients`.
# A generated certificate has the name that was set when it was generated.
serviceName: ""
service:
  type: ""
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  ipFamilyPolicy: ""
# A generated certificate has the Services' names in this domain.
clusterDomain: cluster.local

# `helm install` and `helm upgrade` generate the Secrets of the next sections if they are missing. `helm template` and
# Argo CD cannot see whether one is in use, so they generate none: create them once yourself.
auth:
  # A Secret with the keys `password` and `masterauth`.
  existingSecret: ""

tls:
  # Whether clients and peers use TLS. No plain client port stays open.
  enabled: false
  # A Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. Without one, an authority and a
  # certificate for ten years are generated at the first install.
  existingSecret: ""

sentinel:
  # Whether each node opens port 26379 for Sentinel clients.
  enabled: false
  # The default is the StatefulSet's name.
  masterName: ""

archive:
  # Such as s3://bucket/prod. An archiver runs if this is set.
  place: ""
  keep: 7d
  region: us-east-1
  # The URL of an S3 server other than Amazon's.
  endpoint: ""
  # A Secret with `key`, which encrypts the archive, `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
  # Without one, the key is generated at the first install, and the credentials are the next two values.
  # Leave the credentials out if the service account has a role.
  existingSecret: ""
  accessKeyId: ""
  secretAccessKey: ""
  # The archiver's limit.
  memory: 1Gi

disruptionBudget:
  # It lets maintenance take one node at a time. kubernetes-update.sh needs it.
  enabled: true

spread:
  # Whether each node needs a machine of its own. Turn that off only for a trial.
  machines: true
  # DoNotSchedule is stricter, but starts no pod on machines without a zone label.
  zones: ScheduleAnyway
# `nodeAffinity` and `podAffinity` of the nodes. `podAntiAffinity` needs `spread.machines: false`.
affinity: {}
terminationGracePeriodSeconds: 30
extraInitContainers: []
extraContainers: []
# The labels that select the nodes' pods. Kubernetes refuses to change them, so an existing StatefulSet keeps its own.
# `helm template` and Argo CD cannot see those: for a cluster of 0.10.0, set `{app: RELEASE}`.
selectorLabels: {}

# The values from here to `extraVolumeMounts` are for the pods of the nodes and of the archiver.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# These two meet the Pod Security Standard `restricted`. Where the platform assigns ids, as OpenShift does, set the
# three ids to null.
podSecurityContext:
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
serviceAccount:
  create: false
  # The default is the namespace's default account, or with `create` the StatefulSet's name. No token is mounted.
  name: ""
  annotations: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# The labels of all objects, but for the volumes.
commonLabels: {}

networkPolicy:
  # Whether only the nodes, the archiver and the following peers reach the nodes.
  enabled: false
  # These reach the ports for clients. The default is every pod of the namespace.
  clients: [{podSelector: {}}]
  # These reach the HTTP port, as Prometheus must.
  monitoring: []

# Objects for the Prometheus Operator.
prometheus:
  podMonitor: false
  # The rules cover all clusters that a Prometheus scrapes, so one release needs them.
  rules: false
  # The labels by which your Prometheus selects these objects.
  labels: {}
