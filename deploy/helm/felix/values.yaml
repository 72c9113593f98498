# The image built from deploy/Dockerfile, such as registry.example.com/felix:0.5.0-dev.
# The chart of a release defaults to that release's image. The chart in the repository requires this value.
image: ""
imagePullSecrets: []

# Pod RELEASE-N reads its configuration from the Secret RELEASE-N. See deploy/README.md before changing this number.
replicas: 3

# Additional settings, such as FELIX_LOG: debug. Quote numbers.
env: {}

storage:
  size: 100Gi # to change it later, see "Grow the disks" in deploy/README.md
  className: "" # empty selects the default class

# The object store of topics with remote.storage.enable. See docs/guides/tiered-storage.md.
tieredStorage:
  url: "" # s3://BUCKET/PREFIX; empty turns it off
  region: ""
  endpoint: "" # for a store other than Amazon's, such as https://s3.example.com
  existingSecret: "" # has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; empty selects the IAM role
  cacheSize: "" # on each pod's volume, such as 10GiB; the default is 1GiB

# A CronJob that creates a backup and deletes the oldest ones. See "Scheduled backups" in deploy/README.md.
backup:
  enabled: false
  schedule: "0 2 * * *" # the alert expects a backup at least once a day
  keep: 14
  deadlineHours: 23 # a run is stopped after this time
  existingClaim: "" # a PersistentVolumeClaim for the backups, instead of url
  url: "" # s3://BUCKET/PREFIX
  region: ""
  endpoint: "" # for a store other than Amazon's
  existingSecret: "" # has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  serviceAccountName: "" # an existing ServiceAccount with an IAM role, instead of existingSecret
  resources: {}

# The pods run as a ServiceAccount named RELEASE.
serviceAccount:
  annotations: {} # such as eks.amazonaws.com/role-arn

# Felix derives its memory budget from the memory limit.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# Requires a different machine for each pod. Turn it off only for a trial.
onePodPerMachine: true
# Spreads the pods evenly over the zones. ScheduleAnyway prefers that, DoNotSchedule requires it, and "" turns it off.
zoneSpread: ScheduleAnyway
nodeSelector: {}
tolerations: []
podAnnotations: {}

# How long a pod that is told to stop keeps serving while another node is down. The grace period is 90 s longer.
maxStopDelaySeconds: 3600

# Serves the schema registry on port 8081 of each pod, with the TLS and users of the Kafka listener.
schemaRegistry:
  enabled: false

# Serves the HTTP API for records, queues and caches on port 8082 of each pod, likewise.
httpAPI:
  enabled: false

# Serves Kafka clients outside Kubernetes, with TLS and SASL, through one LoadBalancer Service for each pod.
external:
  enabled: false
  domain: "" # required; clients reach pod RELEASE-N at RELEASE-N.DOMAIN, which its certificate must include
  port: 9094
  sourceRanges: [] # required; the networks of the clients, such as 10.0.0.0/8
  api: false # also serves the control API and the console, on port 8443
  annotations: {} # for every Service, such as your cloud's annotation for an internal load balancer

# Only the nodes reach each other's peer port. The lists hold NetworkPolicyPeer objects, and an empty one admits no pod.
networkPolicy:
  enabled: true
  clients: # the Kafka, native and API ports
    - namespaceSelector: {}
  metrics: # unauthenticated; add the namespace of your Prometheus
    - podSelector: {}

# Requires the Prometheus Operator.
podMonitor:
  enabled: false
  labels: {}
