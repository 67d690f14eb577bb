# Four nodes as a StatefulSet: pod p2pgan-I is node I, with a disk and a name that outlive the pod.
#
#   $ p2pgan keys new 0 1 2 3 --out keys
#   $ kubectl create secret generic p2pgan-keys --from-file=keys --from-file=keys/authorized_keys
#   $ kubectl apply -f deploy/kubernetes.yaml
#   $ kubectl exec p2pgan-0 -- p2pgan node status --run /var/lib/p2pgan/run
#
# All pods see all secret keys, since they are made from one template. A node whose public key is taken
# out of the secret is cut by the others as soon as the cluster has told them.
#
# A StatefulSet starts pods again whatever their exit status: a node that has finished comes back,
# offers its result to any neighbor that missed it, and ends with the same outcome, again and again.
# Scale to 0 when the run is over.
#
# Tested (tests/tools/test_deploy.py): that it is YAML, its command line, and that ports, probes,
# names and overlay agree. UNTESTED: everything that takes a cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: p2pgan
data:
  overlay.json: |
    {
      "directed": false, "multigraph": false, "graph": {"name": "kubernetes"},
      "nodes": [
        {"id": "0", "address": "tcp://p2pgan-0.p2pgan:5550"},
        {"id": "1", "address": "tcp://p2pgan-1.p2pgan:5550"},
        {"id": "2", "address": "tcp://p2pgan-2.p2pgan:5550"},
        {"id": "3", "address": "tcp://p2pgan-3.p2pgan:5550"}
      ],
      "edges": [
        {"source": "0", "target": "1"}, {"source": "1", "target": "2"},
        {"source": "2", "target": "3"}, {"source": "3", "target": "0"}
      ]
    }
  run.toml: |
    algorithm = "gossip"
    iterations = 100000
---
apiVersion: v1
kind: Service
metadata:
  name: p2pgan
  labels: {app: p2pgan}
spec:
  clusterIP: None
  # Nodes look for each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: p2pgan}
  ports:
    - {name: peers, port: 5550}
    - {name: health, port: 9464}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: p2pgan
spec:
  serviceName: p2pgan
  replicas: 4
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: p2pgan}
  template:
    metadata:
      labels: {app: p2pgan}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9464"
    spec:
      # Leaves, saves, ends; `daemon.drain_s` and a step have to fit.
      terminationGracePeriodSeconds: 60
      # Else there would be variables such as P2PGAN_PORT, which nodes take for settings.
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001}
      containers:
        - name: node
          # Load this image into the cluster, or push it to your registry and name that here.
          image: p2pgan:local
          imagePullPolicy: IfNotPresent
          command: ["/bin/sh", "-c"]
          args:
            - >-
              exec start-node.sh "${HOSTNAME##*-}" /var/lib/p2pgan/run --run main
              --config /etc/p2pgan/run.toml --overlay /etc/p2pgan/overlay.json
              --address tcp://0.0.0.0:5550 --http 0.0.0.0:9464
          env:
            - {name: P2PGAN_KEYS, value: /etc/p2pgan-keys}
          ports:
            - {name: peers, containerPort: 5550}
            - {name: health, containerPort: 9464}
          # A new node waits for the others, and its first reading of many images can take hours, so
          # it is given twelve.
          startupProbe:
            httpGet: {path: /healthz, port: health}
            periodSeconds: 5
            failureThreshold: 8640
          livenessProbe:
            httpGet: {path: /healthz, port: health}
            periodSeconds: 10
            failureThreshold: 12
          readinessProbe:
            httpGet: {path: /readyz, port: health}
            periodSeconds: 5
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 2Gi}
            # For a GPU, build the image as the Dockerfile says, and take this line instead:
            # limits: {memory: 8Gi, nvidia.com/gpu: 1}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /var/lib/p2pgan}
            - {name: settings, mountPath: /etc/p2pgan, readOnly: true}
            - {name: keys, mountPath: /etc/p2pgan-keys, readOnly: true}
            - {name: temporary, mountPath: /tmp}
      volumes:
        - name: settings
          configMap: {name: p2pgan}
        - name: keys
          secret:
            secretName: p2pgan-keys
            defaultMode: 0400
            optional: true
            items:
              - {key: 0.key_secret, path: 0.key_secret}
              - {key: 1.key_secret, path: 1.key_secret}
              - {key: 2.key_secret, path: 2.key_secret}
              - {key: 3.key_secret, path: 3.key_secret}
              - {key: 0.key, path: authorized_keys/0.key}
              - {key: 1.key, path: authorized_keys/1.key}
              - {key: 2.key, path: authorized_keys/2.key}
              - {key: 3.key, path: authorized_keys/3.key}
        - name: temporary
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
