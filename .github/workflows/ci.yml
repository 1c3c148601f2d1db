name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # Every night. New vulnerabilities also appear without a commit of ours.
    - cron: "23 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

# Together, the jobs lint and test include the steps of `.ci/run full`.
# Deploy runs when lint, test, build and security have passed. The job "all" runs at night and on request.
jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - &checkout
        uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # `make check-upgrade` builds an earlier commit
      - &go
        uses: actions/setup-go@v5
        with:
          go-version: "1.27.x"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: bash .ci/run modules lint docs

  test:
    name: test (${{ matrix.name }})
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: unit and end to end, steps: test-e2e}
          - {name: races and fuzzing, steps: check-race-core check-fuzz-five}
          - {name: SDKs and MCP, steps: test-sdk check-mcp}
          - {name: coverage of 90 %, steps: check-cover}
          - {name: "FATE, SNR and Gini gates", steps: check-gates}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - *checkout
      - *go
      - &python
        uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - &node
        uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: bash .ci/run ${{ matrix.steps }}

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - *checkout
      - *go
      - run: bash .ci/run build check-processors
      - run: make image

  # This job has never run, so no other job waits for it. `make check-macos` only vets the code for macOS.
  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    env:
      TMPDIR: /private/tmp # the default is too long for the paths of Unix sockets, and lies behind a symbolic link
    steps:
      - *checkout
      - *go
      - run: make check-macos build test
      - name: Guard this user with launchd
        run: |
          bin/bizra up --yes
          bin/bizra status
          bin/bizra check 'git status'
          bin/bizra down --yes

  security:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - *checkout
      - *go
      - run: make check-vuln

  deploy:
    needs: [lint, test, build, security]
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - *checkout
      - *go
      - run: bash .ci/run check-chart check-monitoring check-upgrade
      - run: make check-kubernetes CLUSTER=kind # the runner has docker, kubectl and helm

  all:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 300
    steps:
      - *checkout
      - *go
      - *python
      - *node
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 25
      - run: bash .ci/run test-all
