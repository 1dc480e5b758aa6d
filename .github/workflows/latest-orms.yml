# The guards use private interfaces of drivers and ORMs, which any release can change.
name: Latest ORMs

on:
  schedule:
    - cron: "43 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  orms:
    name: The guards with the latest drivers and ORMs
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Move the pins to the latest releases
        run: node scripts/latest-orms.mjs
      - run: npm ci
      - run: npm run test:setup
      - run: npm run test:integration -- fencing
      - if: ${{ !cancelled() }}
        run: npm run test:matrix -- orm
      - if: ${{ !cancelled() }}
        run: npm run test:package -- orm-types
