# A step of GitHub Actions that holds a lease while it runs: .github/workflows/deploy.yml
#
# `concurrency:` keeps the runs of one repository apart. The lease keeps apart whoever else touches the same database: the
# workflow of another repository, a deploy from somebody's machine, a job in the cluster.
#
# Every runner is a machine of its own, so the store must be on the network: a file would exclude nobody. The URL of a Redis server comes from a secret,
# such as `rediss://:password@redis.example.com?max-ttl=1m` (`max-ttl` allows the --ttl below, one number for everybody who uses the server); a secret that is
# not there is refused with exit 64. On a runner of your own, a file on its disk keeps its jobs apart.
name: deploy
on:
  push:
    branches: [main]

jobs:
  deploy:
    runs-on: ubuntu-latest
    # Longer than --wait and the migration together: GitHub kills what takes longer.
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 22 }
      - run: npm ci

      - name: Migrate the database, one at a time
        env:
          HOLDFAST_STORE: ${{ secrets.HOLDFAST_STORE }}
        # --wait   a migration of somebody else may take its time; but a deploy that waits for ever is forgotten
        # --ttl    after a runner has vanished, the key stays taken this long
        # --label  who it is, for people: the run can be found again
        # --grace  when the run is cancelled GitHub sends INT, which is handed on; 10 seconds later it kills. When the lease is
        #          lost, holdfast itself sends TERM, and kills after this
        run: |
          status=0
          npx --no-install holdfast run --wait 20m --ttl 1m --grace 10s --not-ready-exit-code 69 \
            --label "$GITHUB_REPOSITORY run $GITHUB_RUN_ID" \
            migrate:production -- npm run migrate || status=$?
          case $status in
            69) echo "::error::The lease store is unavailable or not ready." ;;
            75) echo "::error::Another migration runs for longer than 20 minutes. Who: the lines above." ;;
            76) echo "::error::The lease was lost and the migration was stopped, perhaps half way. Look at the database first." ;;
          esac
          exit "$status"
