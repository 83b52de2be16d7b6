# docs/operators/kubernetes.md explains how to use these values.

image:
  # Required. Build the image from deploy/image/Containerfile, and push it to your own registry.
  repository: ""
  # The default is the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets with credentials for the registry.
  pullSecrets: []

# The number of nodes, which must be at least 3.
replicas: 3
# To lower `replicas`, drain and remove the nodes first. Then confirm the new number here.
scaleDownTo: 0
# How many of the first pods are controllers: 3, 5 or 7. Choose it before you install.
controllers: 3
# A pod's node id is its number. A pod that returns with an empty volume needs an id that was
# never used, as in {"2": 102}.
nodeIds: {}

# Any settings of docs/reference/configuration.md, for all nodes. A change restarts the nodes.
settings:
  audit.file: /var/lib/streamlog/audit.jsonl
  default.partitions: 3
  disk.reserve.bytes: 1GiB
  shutdown.handover.ms: 10s
# For tiered topics, add remote.storage.location to the settings, and name a Secret with the
# store's AWS_ variables here. It has the same keys as backup.storeSecret.
storeSecret: ""

# The volume of each node. Without a class name, Kubernetes uses its default storage class.
storage:
  size: 20Gi
  className: ""

# These apply to the pods of the nodes.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}
# With `required`, each node needs its own machine. Use `preferred` only to try the chart.
antiAffinity: required
priorityClassName: ""
podAnnotations: {}
# More variables, volumes and mounts, written as in a pod. The console, each gateway and the backup
# accept the same three lists for their own pods.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# These apply to all pods.
nodeSelector: {}
tolerations: []
podLabels: {}
# An existing service account, such as one that has a role for the object store.
serviceAccountName: ""
# These fields are added to the pods' security context. On OpenShift, set the three ids to null.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
# Whether pods listen on IPv6 as well as IPv4. Turn it on if their first address is an IPv6 one.
ipv6: false

# The DNS suffix of the Kubernetes cluster.
clusterDomain: cluster.local

admin:
  # A Secret whose key `password` is the password of the user admin. By default, one is generated.
  existingSecret: ""

tls:
  # How many days the certificates that clients see are valid.
  days: 365
  certManager:
    # Whether cert-manager issues the certificates, instead of Helm. Choose it before you install.
    enabled: false
    # Your own issuer, such as {kind: ClusterIssuer, name: company-ca}. By default, a CA is created.
    issuerRef: {}

# Access for clients outside Kubernetes, through one Service for each node.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The DNS name or IPv4 address at which clients reach each node, in the order of the pods.
  hosts: []
  # With NodePort, each node takes two ports from here up: one native, and one for Kafka's clients.
  firstNodePort: 31092
  # The messaging protocols that these Services also carry: amqp, mqtt, mqtt-ws, stomp, stomp-ws, redis, nats or servicebus.
  protocols: []
  # With NodePort, each node has a block of ten ports from here up for those protocols.
  firstMessagingNodePort: 31300
  annotations: {}
  # The networks that a load balancer admits. By default, it admits all.
  sourceRanges: []

# The console and the gateways serve HTTPS. `hosts` adds names to their certificate.
console:
  enabled: true
  serviceType: ClusterIP
  hosts: []
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The REST API of the schema registry.
registry:
  enabled: false
  replicas: 2
  serviceType: ClusterIP
  hosts: []
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The gateway for SQS and SNS.
sqs:
  enabled: false
  # Required. A Secret whose key `keys` holds the clients' API keys, one per line.
  keysSecret: ""
  replicas: 2
  serviceType: ClusterIP
  hosts: []
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# The gateway for Google Pub/Sub. Its clients use TLS, and log in with an API key or a JWT.
pubsub:
  enabled: false
  # The project whose topics and subscriptions keep their plain names in the cluster.
  project: local
  replicas: 2
  serviceType: ClusterIP
  hosts: []
  extraArgs: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}

monitoring:
  # These two need the Prometheus Operator.
  serviceMonitor: false
  alerts: false
  # A ConfigMap with the label that Grafana's sidecar looks for.
  dashboard: false
  # The labels by which your Prometheus selects its monitors and rules.
  labels: {}

backup:
  enabled: false
  schedule: "0 3 * * *"
  # Either s3://bucket/prefix, or a folder at which `existingClaim` is mounted.
  location: ""
  existingClaim: ""
  # Older backups are removed. With "", all backups are kept.
  keep: 30d
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and, for a store other than
  # Amazon's, AWS_ENDPOINT_URL.
  storeSecret: ""
  # A run is stopped after this many seconds, so that one that hangs cannot block all later ones.
  deadlineSeconds: 43200
  resources:
    requests: {cpu: 500m, memory: 512Mi}
