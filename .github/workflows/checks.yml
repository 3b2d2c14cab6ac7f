# Runs the required checks for each change, and all checks each night. `.ci/run` defines them.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # Tests create network namespaces and mount small disks. `--init` reaps the children of killed nodes.
      options: --privileged --init
      # The builds do not fit the runner's root disk, or GitHub's cache.
      volumes: ["/mnt:/mnt"]
    env:
      RINGHOLD_CI_TARGET: /mnt/ringhold-ci
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare
        run: |
          git config --global --add safe.directory '*'
          rustup component add clippy rustfmt
          apt-get update -q && apt-get install -q -y python3-pip python3-venv
      - name: Required checks
        if: github.event_name == 'push' || github.event_name == 'pull_request'
        run: .ci/run
      - name: All checks
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        run: .ci/run all
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: /mnt/ringhold-ci/logs
