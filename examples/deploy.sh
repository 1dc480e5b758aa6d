#!/bin/sh
# Deploys a release: ./deploy.sh 1.4.2
#
# The first step migrates the database, and migrations must not overlap. Concurrent deploys wait for the lease, then
# find the migration already applied.
#
# A SQLite file coordinates deploys that start on one host, such as a build server. Deploys from several hosts need a
# network store, such as redis://lock1?max-ttl=1m.
set -eu

release=${1:?usage: deploy.sh RELEASE}
: "${HOLDFAST_STORE:=sqlite:/var/lib/holdfast/leases.db}"
export HOLDFAST_STORE

# Name the key after the protected resource, not after this script.
#   --wait    fail after ten minutes instead of hanging unnoticed
#   --ttl     how long this host may stall before another deploy can acquire the key
#   --grace   time from TERM to KILL if the lease is lost, for rolling back
#   --label   identifies this deploy to waiting ones
# Run the migration in a transaction if the database allows it. Pass $HOLDFAST_FENCE, the fencing token, to resources
# that can reject stale writes.
status=0
holdfast run --wait 10m --ttl 30s --grace 5s --not-ready-exit-code 69 --label "deploy of $release by $(id -un)" \
  migrate:production -- ./migrate "$release" || status=$?

case $status in
  0) ;;
  69)
    echo "deploy: the lease store is unavailable or not ready; $release was not deployed" >&2
    exit 69
    ;;
  75)
    echo "deploy: timed out after ten minutes waiting for another migration; $release was not deployed" >&2
    exit 75
    ;;
  76)
    # The migration was killed and may be partly applied, so do not continue.
    echo "deploy: the lease was lost during the migration; $release was not deployed; check the database" >&2
    exit 76
    ;;
  *)
    echo "deploy: the migration failed ($status); $release was not deployed" >&2
    exit "$status"
    ;;
esac

# The lease has been released. The remaining steps may overlap with another deploy's migration.
./restart "$release"
echo "deploy: $release is live"
