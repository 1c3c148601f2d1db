# The region's nodes, one for each pod. The secret bizra-NAME contains the home of each (see docs/guides/kubernetes.md).
nodes: [eu-1, eu-2, eu-3]

# Set this to false after the region has started for the first time. A voter that lost its volume then stops instead of bootstrapping the region
# again.
bootstrap: true

# Nodes without a vote, which answer reads. The secret bizra-NAME contains the line of each, from `bizra invite member`, as `invitation`. Their number
# follows the load.
members:
  nodes: []
  min: 1
  cpu: 70 # percent of the requested processor time, above which one more is started

image:
  repository: ghcr.io/bizra/bizra
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Secret of type kubernetes.io/tls for the HTTP interface.
tlsSecret: ""

# Set this in place of tlsSecret if the cluster encrypts the traffic between pods, as a service mesh does. Clients then use plain HTTP.
encryptedNetwork: false

# Secret with files for docs/guides/access.md, such as `oidc-secret` and `oidc-cookie-secret`. Nodes find them in /etc/bizra/access. If it has
# a `ca.crt`, nodes also trust that authority, for example for a parent. After a change, restart the pods.
accessSecret: ""

# The chart requires encryption. This allows a region without it, whose tokens cross the cluster in plain text.
insecureHTTP: false

# More options of `bizra node`, such as {min-free: 1024}. `bizra node --print-config` lists them.
settings: {}

storage:
  size: 50Gi # a million proofs need about 2.4 GB; docs/guides/kubernetes.md says how to change it later
  className: ""

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

nodeSelector: {}
tolerations: []

# Keeps the region's ledger as an Iceberg table (docs/guides/lake.md). Whoever can read the lake can read every entry.
lake:
  enabled: false
  # s3://BUCKET/PREFIX, or the address of a REST catalog. Empty: a volume.
  location: ""
  storage: {size: 20Gi, className: ""} # of that volume, which stays when the release is removed
  # Token with the role reader: {name: SECRET, key: KEY}
  tokenSecret: {}
  # Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  envSecret: ""
  # Iceberg's properties, such as {s3.region: eu-west-1}. A value $(NAME) comes from envSecret.
  options: {}
  # Service account, if the cloud gives it access to the bucket.
  serviceAccountName: ""
  repository: ghcr.io/bizra/bizra-lake # the tag is that of image
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}

networkPolicy:
  enabled: true
  # Who may use the HTTP interface, as `from` of a NetworkPolicy. Empty: every pod of the namespace.
  # A Prometheus in another namespace needs an entry.
  clients: []

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  # Token of a Prometheus with the role agent: {name: SECRET, key: KEY}
  tokenSecret: {}

# Alerts for the Prometheus Operator. They cover all regions that one Prometheus watches, so enable them for one of these regions.
prometheusRule:
  enabled: false
  labels: {}
