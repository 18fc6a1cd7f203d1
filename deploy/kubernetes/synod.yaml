# Three nodes with TLS and a login. See docs/operate/deploy.md.
#   kubectl apply -f deploy/kubernetes/synod.yaml
#   deploy/found kubectl

# Gives each pod a stable name, such as synod-0.synod.
apiVersion: v1
kind: Service
metadata:
  name: synod
  labels: {app.kubernetes.io/name: synod}
spec:
  clusterIP: None
  # A node is ready only once a leader is elected, so peers must find it before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: synod}
  ports:
    - {name: client, port: 7101}
    - {name: peer, port: 7201}
    - {name: http, port: 7301}
---
# The address for clients. It leads to ready nodes only.
apiVersion: v1
kind: Service
metadata:
  name: synod-client
  labels: {app.kubernetes.io/name: synod}
spec:
  selector: {app.kubernetes.io/name: synod}
  ports:
    - {name: client, port: 7101}
    - {name: http, port: 7301}
    # Served once SYNOD_NODE_SERVICES names `s3`, `redis` or `cache`.
    - {name: s3, port: 7901}
    - {name: redis, port: 7801}
    - {name: redis-sentinel, port: 7851}
    - {name: cache-cluster, port: 7401}
    - {name: cache-plain, port: 7501}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: synod
  labels: {app.kubernetes.io/name: synod}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: synod}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: synod
  labels: {app.kubernetes.io/name: synod}
spec:
  serviceName: synod
  # Must match SYNOD_NODE_HOSTS. Scaling alone does not change the members.
  replicas: 3
  # Started in order, the first pod would wait for a majority forever.
  podManagementPolicy: Parallel
  # An update replaces one pod at a time, once the previous one has been ready for this long.
  minReadySeconds: 10
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app.kubernetes.io/name: synod}
  template:
    metadata:
      labels: {app.kubernetes.io/name: synod}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Only preferred, so that a test cluster of one machine works. Require it in production.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: synod}
      containers:
        - name: synod
          image: synod:local # Build deploy/Containerfile, and name your image here.
          # deploy/found creates `tls`. It also creates `founding`, and removes that once the cluster has formed.
          # After that, a node with an empty volume waits to be added.
          command:
            - sh
            - -c
            - |
              trap exit TERM
              cd /var/lib/synod
              test -e tls || echo "This node waits for its keys. Run deploy/found."
              until test -e tls; do sleep 1; done
              test -e founding && exec synod node
              exec synod node --join
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: SYNOD_NODE_CLUSTER
              value: "541ab5484aa97e54" # Choose your own, once: openssl rand -hex 8
            - name: SYNOD_NODE_HOSTS
              value: >-
                synod-0.synod.$(NAMESPACE).svc,
                synod-1.synod.$(NAMESPACE).svc,
                synod-2.synod.$(NAMESPACE).svc
            - name: SYNOD_NODE_SERVICES
              value: kv,queue,store,fs
            # A subdirectory, because the root of a volume may belong to another user.
            - name: SYNOD_NODE_DIR
              value: /var/lib/synod/data
            # Listening on all addresses needs no name lookup, so a node starts before DNS knows it.
            - name: SYNOD_NODE_LISTEN_CLIENT
              value: 0.0.0.0:7101
            - name: SYNOD_NODE_LISTEN_PEER
              value: 0.0.0.0:7201
            - name: SYNOD_NODE_LISTEN_HTTP
              value: 0.0.0.0:7301
            - name: SYNOD_NODE_TLS_CA
              value: /var/lib/synod/tls/ca.pem
            - name: SYNOD_NODE_TLS_CERT
              value: /var/lib/synod/tls/node.pem
            - name: SYNOD_NODE_TLS_REVOKED
              value: /var/lib/synod/tls/revoked.pem
            # The login of commands inside the container.
            - name: SYNOD_CA
              value: /var/lib/synod/tls/ca.pem
            - name: SYNOD_CERT
              value: /var/lib/synod/tls/node.pem
          ports:
            - {name: client, containerPort: 7101}
            - {name: peer, containerPort: 7201}
            - {name: http, containerPort: 7301}
          # Probes need no login. /healthz needs no majority, so an outage causes no restarts.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300 # Ten minutes to read a long log.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # /readyz succeeds once the node has caught up with the leader of every service.
          # It fails on a hung disk, unless most disks hang. A full node stays in service, for reads and deletions.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/synod}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
