# docs/production.md, "Kubernetes", has the steps. values.schema.json refuses a misspelled key.

# Build and push the image yourself, from the project's Dockerfile.
image: makoredis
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

# The Service for clients. The default is the release's name with `-clients`.
# A generated certificate has the name that was set when it was generated.
serviceName: ""

auth:
  # A Secret with the keys `password` and `masterauth`. Without one, both are generated at the first install.
  # Name one if you use `helm template` or Argo CD, which would generate new ones each time.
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
  # The default is the release's name.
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
  existingSecret: ""
  accessKeyId: ""
  secretAccessKey: ""

disruptionBudget:
  # It lets maintenance take one node at a time. kubernetes-update.sh needs it.
  enabled: true

spread:
  # Whether each node needs a machine of its own. Turn that off only for a trial.
  machines: true
  # DoNotSchedule is stricter, but starts no pod on machines without a zone label.
  zones: ScheduleAnyway
nodeSelector: {}
tolerations: []

# Objects for the Prometheus Operator.
prometheus:
  podMonitor: false
  # The rules cover all clusters that a Prometheus scrapes, so one release needs them.
  rules: false
  # The labels by which your Prometheus selects these objects.
  labels: {}
