# A CronJob that holds a lease while it runs.
#
# `concurrencyPolicy: Forbid` covers one CronJob in one cluster, and Kubernetes may still create a Job twice. The lease
# excludes everything that uses the same key: manual Jobs, other clusters, deploys, and a pod on a disconnected node.
#
# Pods on different nodes need a shared store, whose URL is in a Secret. Within one cluster, `kubernetes://` needs no
# database. Give the pod a serviceAccountName that has the Role in kubernetes-deployment.yaml, and run:
#   kubectl create secret generic holdfast --from-literal=store=kubernetes://
# To exclude other clusters too, use a server that they share. On Redis, `max-ttl` must cover the --ttl below and be the
# same for all clients: redis://:password@redis?max-ttl=1m
apiVersion: batch/v1
kind: CronJob
metadata:
  name: invoices
spec:
  schedule: "*/5 * * * *"
  # Avoids starting a pod that would be skipped. Mutual exclusion comes from the lease.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 120
  jobTemplate:
    spec:
      # Do not retry a failed run; the next one starts in five minutes.
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          # When the pod is deleted, holdfast forwards TERM, waits for the job and releases the lease.
          # After this period Kubernetes kills everything, and the key stays held until the TTL expires.
          terminationGracePeriodSeconds: 60
          containers:
            - name: invoices
              image: images.example.com/invoices:1
              # The image must contain tini (see Dockerfile). As PID 1 it reaps orphaned processes, which holdfast cannot do.
              command: [tini, --, holdfast, run]
              args:
                # Skip a duplicate Job even if the first has finished. Must match the schedule. A manual Job counts too,
                # and a pod that takes five minutes to start counts as the next run.
                - --once-per=5m
                # Report the job as overdue after three periods without a success. See kubernetes-job-check.yaml.
                - --overdue-after=15m
                # Wait briefly in case the previous run is finishing, then skip this run without failing.
                - --wait=5s
                - --conflict-exit-code=0
                # Must outlast stalls on a busy node. If a node is lost, the key stays held this long.
                - --ttl=1m
                # From TERM to KILL when the lease is lost. Shorter than terminationGracePeriodSeconds.
                - --grace=10s
                # Shows the pod name in `holdfast ls`.
                - --label=$(POD_NAME)
                - invoices
                - --
                - /usr/local/bin/send-invoices
              env:
                - name: POD_NAME
                  valueFrom: { fieldRef: { fieldPath: metadata.name } }
                # Keep the password out of the arguments, which are visible in the pod specification.
                - name: HOLDFAST_STORE
                  valueFrom: { secretKeyRef: { name: holdfast, key: store } }
