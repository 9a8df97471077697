# A cluster of three nodes with TLS, for use without Helm. This file is made from the chart in deploy/helm. Under "image" below, write
# YOUR-REGISTRY/ticketingd:1.3.0. Then install ticketingd as docs/install.md says, and run this in the root of your clone:
#
#   docker build --file deploy/Dockerfile.ticketingd --tag YOUR-REGISTRY/ticketingd:1.3.0 server
#   docker push YOUR-REGISTRY/ticketingd:1.3.0
#   mkdir -p -m 700 ~/ticketing-private && cd ~/ticketing-private
#   ticketingd certificates certs --host ticketing.ticketing.svc --host '*.ticketing-nodes.ticketing.svc' --host localhost
#   kubectl create namespace ticketing
#   kubectl --namespace ticketing create secret generic ticketing-tls --from-file=ca.crt=certs/ca.pem \
#       --from-file=tls.crt=certs/server.pem --from-file=tls.key=certs/server.key
#   printf 'clients=%s\nnodes=%s\n' "$(ticketingd secret)" "$(ticketingd secret)" |
#       kubectl --namespace ticketing create secret generic ticketing-secrets --from-env-file /dev/stdin
#   cd -
#   kubectl apply --filename deploy/kubernetes.yaml
#
# For ticketing-server, build deploy/Dockerfile instead. docs/platforms.md says what has been tested.
# To run without TLS, render the chart yourself, with helm template and --set tls.allowPlaintext=true.
# On OpenShift, delete the three lines that end in 10001.
#
# cert-manager can also create the secret ticketing-tls; ask it for an ECDSA key, as in docs/operate/tls.md.
# Clients need ~/ticketing-private/certs/ca.pem, the secret "clients", and a URL that lists every node:
# ticketings://ticketing-0.ticketing-nodes.ticketing.svc:5225,ticketing-1.ticketing-nodes.ticketing.svc:5225,ticketing-2.ticketing-nodes.ticketing.svc:5225
#
# If all volumes are ever lost, the pods form a new cluster. To keep it from granting keys that are still held, TICKETING_RESTART_GRACE
# under "env" below must be at least the longest lease of your clients.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ticketing
  namespace: "ticketing"
  labels:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/instance: "ticketing"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ticketing
      app.kubernetes.io/instance: "ticketing"

---
apiVersion: v1
kind: Service
metadata:
  name: ticketing
  namespace: "ticketing"
  labels:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/instance: "ticketing"
  # The server speaks first, so a service mesh must not wait for the client's bytes. This is for Linkerd, and appProtocol for Istio.
  annotations:
    config.linkerd.io/opaque-ports: "5225"
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/instance: "ticketing"
  ports:
    - name: clients
      port: 5225
      appProtocol: tcp
---
# This service gives each node its own name. The nodes have to find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: ticketing-nodes
  namespace: "ticketing"
  labels:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/instance: "ticketing"
  annotations:
    config.linkerd.io/opaque-ports: "5225,5227"
spec:
  ipFamilyPolicy: PreferDualStack
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/instance: "ticketing"
  ports:
    - name: clients
      port: 5225
      appProtocol: tcp
    - name: peers
      port: 5227
      appProtocol: tcp
    - name: http
      port: 5228

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ticketing
  namespace: "ticketing"
  labels:
    app.kubernetes.io/name: ticketing
    app.kubernetes.io/instance: "ticketing"
spec:
  serviceName: ticketing-nodes
  replicas: 3
  # The nodes form a cluster only when all of them are running, so Kubernetes must start them all at the same time.
  podManagementPolicy: Parallel
  # Don't set minReadySeconds here. Kubernetes 1.37 replaces together all pods that have been ready for less than that time.
  selector:
    matchLabels:
      app.kubernetes.io/name: ticketing
      app.kubernetes.io/instance: "ticketing"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ticketing
        app.kubernetes.io/instance: "ticketing"
      annotations:
        "config.linkerd.io/opaque-ports": "5225,5227"
        "prometheus.io/port": "5228"
        "prometheus.io/scrape": "true"
    spec:
      automountServiceAccountToken: false
      # Without this line, Kubernetes adds variables such as TICKETING_PORT, which look like settings of the server.
      enableServiceLinks: false
      # A graceful shutdown takes up to 10 s.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        # With fewer machines than nodes, use ScheduleAnyway: nodes then share a machine, and its loss may stop the cluster.
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # Without this line, an even spread over too few machines would satisfy the constraint.
          minDomains: 3
          labelSelector:
            matchLabels:
              app.kubernetes.io/instance: ticketing
              app.kubernetes.io/name: ticketing
        # Remove this constraint if the other is ScheduleAnyway too. The scheduler would ignore both for machines without a zone.
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/instance: ticketing
              app.kubernetes.io/name: ticketing
      containers:
        - name: server
          image: ticketingd:1.3.0
          imagePullPolicy: IfNotPresent
          env:
            - name: TICKETING_SLOT
              valueFrom:
                fieldRef:
                  # Only Kubernetes 1.28 and newer set this label.
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: TICKETING_ADMIN_LISTEN
              value: "unix:/run/ticketing/admin.sock"
            - name: TICKETING_CLUSTER
              value: "ticketing-0.ticketing-nodes.ticketing.svc:5227/ticketing-0.ticketing-nodes.ticketing.svc:5225,ticketing-1.ticketing-nodes.ticketing.svc:5227/ticketing-1.ticketing-nodes.ticketing.svc:5225,ticketing-2.ticketing-nodes.ticketing.svc:5227/ticketing-2.ticketing-nodes.ticketing.svc:5225"
            - name: TICKETING_CLUSTER_SECRET_FILE
              value: "/etc/ticketing/secrets/nodes"
            - name: TICKETING_DATA_DIR
              value: "/var/lib/ticketing/data"
            - name: TICKETING_HTTP_LISTEN
              value: "0.0.0.0:5228,[::]:5228"
            - name: TICKETING_LISTEN
              value: "0.0.0.0:5225,[::]:5225"
            - name: TICKETING_MAX_MEMORY
              value: "1Gi"
            - name: TICKETING_PEER_LISTEN
              value: "0.0.0.0:5227,[::]:5227"
            - name: TICKETING_PEER_TLS_CA
              value: "/etc/ticketing/tls/ca.crt"
            - name: TICKETING_PEER_TLS_CERT
              value: "/etc/ticketing/tls/tls.crt"
            - name: TICKETING_PEER_TLS_KEY
              value: "/etc/ticketing/tls/tls.key"
            - name: TICKETING_RESTART_GRACE
              value: "30s"
            - name: TICKETING_SECRET_FILE
              value: "/etc/ticketing/secrets/clients"
            - name: TICKETING_TLS_CERT
              value: "/etc/ticketing/tls/tls.crt"
            - name: TICKETING_TLS_KEY
              value: "/etc/ticketing/tls/tls.key"
          ports:
            - name: clients
              containerPort: 5225
            - name: peers
              containerPort: 5227
            - name: http
              containerPort: 5228
          # After a restart, a node may need a while to read a long log from its disk.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            timeoutSeconds: 5
            failureThreshold: 6
          # A new pod has a new IP address. It stays unready, and so holds a rollout back, until DNS caches have dropped the old one.
          readinessProbe:
            httpGet:
              path: /readyz?wait_for_peers_s=40
              port: http
            initialDelaySeconds: 40
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/ticketing
            # The admin socket needs a writable folder. An emptyDir would make kubectl drain refuse the pod.
            - name: data
              mountPath: /run/ticketing
            - name: secrets
              mountPath: /etc/ticketing/secrets
            - name: tls
              mountPath: /etc/ticketing/tls
      volumes:
        - name: secrets
          secret:
            secretName: "ticketing-secrets"
            defaultMode: 0440
        - name: tls
          secret:
            secretName: "ticketing-tls"
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi
