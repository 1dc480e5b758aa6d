# Two replicas share a crontab, and one of them runs each planned time. First create the secret:
#   kubectl create secret generic holdfast --from-literal=store='postgres://app:PASSWORD@db/app'
apiVersion: v1
kind: ConfigMap
metadata:
  name: jobs
data:
  crontab: |
    CRON_TZ=Europe/Berlin
    # name: backup
    # holdfast: retries=2 retry-delay=5m max-hold=1h
    30 2 * * *    /usr/local/bin/backup
    # name: invoices
    */15 * * * *  /usr/local/bin/send-invoices
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: jobs
spec:
  replicas: 2
  strategy:
    # A pod that the store refuses never becomes ready, so it replaces none that works.
    rollingUpdate: { maxUnavailable: 0 }
  selector:
    matchLabels: { app: jobs }
  template:
    metadata:
      labels: { app: jobs }
    spec:
      # Longer than --drain and --grace together.
      terminationGracePeriodSeconds: 660
      containers:
        - name: jobs
          image: images.example.com/jobs:1
          # The image must contain tini (see Dockerfile).
          command: [tini, --, holdfast, cron]
          args:
            - --file=/config/crontab
            - --watch
            - --chdir=.
            - --prefix-output
            - --drain=10m
            # A job that outlasts the drain gets TERM, and KILL this much later. The default is 2 s.
            - --grace=10s
            # The TTL must be about three times --grace. If a node is lost, its jobs' keys stay held this long.
            # On ZooKeeper, this TTL needs a longer session timeout. Raise that, or remove --grace and --ttl.
            - --ttl=30s
            - --metrics-listen=0.0.0.0:9464
          env:
            - name: HOLDFAST_STORE
              valueFrom:
                secretKeyRef: { name: holdfast, key: store }
          ports:
            - { name: metrics, containerPort: 9464 }
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            timeoutSeconds: 5
          volumeMounts:
            # With subPath, the file would never be updated.
            - { name: crontab, mountPath: /config }
      volumes:
        - name: crontab
          configMap: { name: jobs }
