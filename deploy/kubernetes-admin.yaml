# A pod for admin commands on the volume of a stopped node, for either server. Put the name of your nodes' image under "image" below. If that is
# the image of ticketing-server, also set "command" to [sleep, infinity], and write ticketing-admin in place of /ticketingd admin.
# These commands assume that the release and the namespace are called ticketing. On OpenShift, delete the three lines that end in 10001.
#
# Read docs/operate/disasters.md first, and set GRACE and TOKEN as it says. In the root of your clone, stop all nodes, and define a function
# that runs an admin command on the volume of one slot:
#
#   k() { kubectl --namespace ticketing "$@"; }
#   k scale statefulset ticketing --replicas 0
#   k wait --for=delete pod --selector app.kubernetes.io/name=ticketing --timeout 2m
#   on_volume() (
#     trap 'k delete pod ticketing-admin' EXIT
#     sed "s/claimName: .*/claimName: data-ticketing-$1/" deploy/kubernetes-admin.yaml | k create --filename - && shift &&
#       k wait --for=condition=Ready pod/ticketing-admin --timeout 5m && k exec --stdin ticketing-admin -- /ticketingd admin "$@"
#   )
#
# A pod on a machine that Kubernetes can't reach may still be running. Switch that machine off before you go on.
#
# To recover from a lost majority, do a dry run on each surviving volume, and choose the survivor as that page says:
#
#   on_volume 1 recover --data-dir data
#
# Set the data of the other slots aside, and then recover the survivor, here slot 1. If a volume is gone, delete its claim, and leave its
# slot out of the loop.
#
#   for slot in 0 2; do on_volume $slot set-aside --data-dir data --yes; done
#   on_volume 1 recover --data-dir data --restart-grace "$GRACE" --tokens-above "$TOKEN" --yes &&
#     k scale statefulset ticketing --replicas 3
#
# To restore a backup instead, set the data of all nodes aside, and restore only slot 0. With five nodes, add --slots 5.
#
#   for slot in 0 1 2; do on_volume $slot set-aside --data-dir data --yes; done
#   on_volume 0 restore --snapshot - --data-dir data --slot 0 --restart-grace "$GRACE" --tokens-above "$TOKEN" \
#     < ~/ticketing-private/backup.snap && k scale statefulset ticketing --replicas 3
#
# If the recovery or the restore fails, don't start the nodes yourself, because empty nodes would form a cluster without tickets. If you
# have set the wrong slot aside, its files are still on its volume: see docs/operate/nodes.md.
apiVersion: v1
kind: Pod
metadata:
  name: ticketing-admin
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  restartPolicy: Never
  # As the first process of a container, sleep ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: admin
      image: ticketingd:1.3.0
      # The image has no sleep, so a server in memory mode keeps the pod running. It has no use for the volume, and nobody can reach it.
      command: [/ticketingd, "--listen=127.0.0.1:0", --data-dir=off, --http-listen=off, --admin-listen=off]
      workingDir: /var/lib/ticketing
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: data
          mountPath: /var/lib/ticketing
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-ticketing-0
