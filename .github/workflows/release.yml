# Publishes a release when a tag such as v0.1.0 is pushed. `make release` builds the same without publishing it.
# This workflow has never run. docs/releasing.md lists what the repository needs first.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    permissions:
      contents: write # the release and its files
      packages: write # the images and the chart
      id-token: write # who built it,
      attestations: write # signed by GitHub
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27.x" # the latest patch release, for its security fixes
          check-latest: true
          cache: false # a release does not depend on what other runs left
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: make check-vuln
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - uses: goreleaser/goreleaser-action@v6
        with:
          version: v2.17.0
          args: release --clean
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          IMAGES: ghcr.io/${{ github.repository_owner }}
      - uses: actions/attest-build-provenance@v2
        with:
          subject-checksums: dist/checksums.txt
      - uses: actions/attest-build-provenance@v2
        with:
          subject-checksums: dist/digests.txt # the images

      - uses: azure/setup-helm@v4
      - name: Publish the chart
        id: chart
        env:
          GH_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: |
          set -o pipefail
          registry=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}
          scripts/chart.sh "${GITHUB_REF_NAME#v}" "$registry" dist/chart
          gh release upload "$GITHUB_REF_NAME" dist/chart/*.tgz

          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push dist/chart/*.tgz "oci://$registry/charts" 2>&1 | tee dist/chart/push.log
          echo "name=$registry/charts/bizra" >>"$GITHUB_OUTPUT"
          sed -n 's/^Digest: /digest=/p' dist/chart/push.log >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v2
        with:
          subject-path: dist/chart/*.tgz
      - uses: actions/attest-build-provenance@v2
        with:
          subject-name: ${{ steps.chart.outputs.name }}
          subject-digest: ${{ steps.chart.outputs.digest }}

  manual:
    needs: release
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
      pages: write
      id-token: write # GitHub Pages checks which workflow deploys
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make docs # the runner has conda, with which this installs mdBook
        env:
          SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
      - uses: actions/upload-pages-artifact@v3
        with:
          path: bin/manual
      - uses: actions/deploy-pages@v4
        id: pages
