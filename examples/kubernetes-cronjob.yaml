# A CronJob that holds a lease while it runs.
#
# `concurrencyPolicy: Forbid` keeps the runs of one CronJob in one cluster apart, nearly always: Kubernetes itself says that a
# Job may be created twice. The lease keeps apart whatever uses the same key: a Job made by hand from this one, another
# cluster, a deploy; and the run of a node that has lost its connection and still works.
#
# For that the store must be reached by all of them: a file would exclude nobody on another node. So the URL of a Redis server comes from a Secret, or
# those of three servers, separated by blanks, of which any one may fail. `max-ttl` allows the --ttl below, one number for everybody:
#   kubectl create secret generic holdfast --from-literal=store='redis://:password@redis?max-ttl=1m'
apiVersion: batch/v1
kind: CronJob
metadata:
  name: invoices
spec:
  schedule: "*/5 * * * *"
  # Forbid saves a pod that would only be skipped; the promise is the lease's.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 120
  jobTemplate:
    spec:
      # A run that failed is not repeated here: the next one comes in five minutes.
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          # On the deletion of the pod TERM goes to holdfast, which hands it on, waits for the job, and releases the lease.
          # After this time everything is killed, and the key stays taken until the ttl is over.
          terminationGracePeriodSeconds: 60
          containers:
            - name: invoices
              image: images.example.com/invoices:1
              # The image must contain tini. As PID 1 it reaps orphaned processes, which holdfast cannot do.
              command: [tini, --, holdfast, run]
              args:
                # Wait a moment: the run before may be ending just now. Skipped after that, which is no failure.
                - --wait=5s
                - --conflict-exit-code=0
                # Fail if the store is not ready (after a restart, for example): the job then runs nowhere.
                - --not-ready-exit-code=69
                # Longer than a pause of a busy node; after a node is lost, the key stays taken this long.
                - --ttl=1m
                # From TERM to KILL when the lease is lost. Shorter than terminationGracePeriodSeconds.
                - --grace=10s
                # Who it is, for people: `holdfast ls` shows the pod.
                - --label=$(POD_NAME)
                - invoices
                - --
                - /usr/local/bin/send-invoices
              env:
                - name: POD_NAME
                  valueFrom: { fieldRef: { fieldPath: metadata.name } }
                # Not an argument: those can be read by everybody who may look at the pod.
                - name: HOLDFAST_STORE
                  valueFrom: { secretKeyRef: { name: holdfast, key: store } }
