name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # New vulnerabilities appear without a commit of ours.
    - cron: "23 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

# Deploy runs when the four other jobs have passed. Most steps are those of .ci/run.
jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - &checkout
        uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # `make upgrade` builds an earlier commit
      - &go
        uses: actions/setup-go@v5
        with:
          go-version: "1.26.x"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: bash .ci/run modules lint

  test:
    name: test (${{ matrix.name }})
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: all tests, steps: test}
          - {name: coverage of 90 %, steps: cover}
          - {name: Gini and FATE gates, steps: gates}
          - {name: hard tests, steps: race model faults fuzz browser}
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - *checkout
      - *go
      - run: bash .ci/run ${{ matrix.steps }}

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - *checkout
      - *go
      - run: bash .ci/run build processors
      - run: make image

  security:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - *checkout
      - *go
      - run: make vuln

  deploy:
    needs: [lint, test, build, security]
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - *checkout
      - *go
      - run: bash .ci/run chart monitoring upgrade
