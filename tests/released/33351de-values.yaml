# docs/deployment.md has an example. The chart creates no secrets: each `secretName` names one that exists.

image:
  # Required: where you pushed the image from `make image`.
  repository: ""
  # If empty, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

replicaCount: 3

# weir's configuration, with the sections and keys of conf/host.toml. The chart sets the listeners, the data directory
# and the paths of the secrets below. This goes into a ConfigMap, so keep credentials out of it.
config:
  gateway:
    # Required.
    pulsar-service-url: ""
    pulsar-admin-url: ""
    # Required.
    pulsar-allowed-brokers: []
    # Required: an object store, or a directory on a volume that all replicas mount.
    state: ""
  plugins:
    directory: /usr/lib/weir/plugins
    # Keep this well below resources.limits.memory.
    max-total-memory: 1GiB
  log:
    format: json

# A secret of type kubernetes.io/tls. With it, weir listens only with TLS, on 6651 and 8443 instead of 6650 and 8080.
tls:
  secretName: ""

# Each item supplies one file from the entry `key` of a secret. The chart needs adminToken or a form of authentication.
secrets:
  # listen.token-file
  adminToken: { secretName: "", key: token }
  # auth.token-public-key
  tokenPublicKey: { secretName: "", key: public.key }
  # auth.token-secret-key
  tokenSecretKey: { secretName: "", key: secret.key }
  # tls.client-ca-file
  clientCa: { secretName: "", key: ca.crt }
  # gateway.pulsar-token-file
  pulsarToken: { secretName: "", key: token }
  # gateway.tls-ca-file
  pulsarCa: { secretName: "", key: ca.crt }
  # gateway.state-credentials-file
  stateCredentials: { secretName: "", key: credentials }

# The service for Pulsar clients. The admin API has its own, which stays inside the cluster.
service:
  type: ClusterIP
  annotations: {}

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

resources:
  requests: { cpu: 500m, memory: 512Mi }
  limits: { memory: 3Gi }

# More than limits.drain-timeout plus the five seconds for which a stopping pod keeps accepting connections.
terminationGracePeriodSeconds: 45

# An existing service account, for example one with access to gateway.state.
serviceAccountName: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
