# A tag such as v0.7.0 builds and tests a release. It is published only where the repository's
# variables enable that; see "Publishing" in docs/contributing.md.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  image:
    uses: ./.github/workflows/image.yml

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make dist
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: test -f "dist/psdb_server-${GITHUB_REF_NAME#v}.tar.gz"
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist/

  publish-packages:
    if: github.ref_type == 'tag' && vars.PUBLISH_PACKAGES == 'true'
    needs: [checks, image, packages]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write  # for trusted publishing
    steps:
      - uses: actions/download-artifact@v6
        with:
          name: dist
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1

  publish-image:
    if: github.ref_type == 'tag' && vars.IMAGE != ''
    needs: [checks, image, packages]
    runs-on: ubuntu-24.04
    environment: release
    env:
      IMAGE: ${{ vars.IMAGE }}
    steps:
      - uses: actions/download-artifact@v6
        with:
          pattern: psdb-*
          merge-multiple: true
      - run: printenv TOKEN | docker login "${IMAGE%%/*}" --username "$ACCOUNT" --password-stdin
        env:
          ACCOUNT: ${{ secrets.REGISTRY_USER }}
          TOKEN: ${{ secrets.REGISTRY_TOKEN }}
      - name: Push the images that were tested
        run: |
          name="$IMAGE:${GITHUB_REF_NAME#v}"
          for architecture in amd64 arm64; do
            docker load --input "psdb-$architecture.tar.gz"
            docker tag psdb:latest "$name-$architecture"
            docker push "$name-$architecture"
          done
          docker buildx imagetools create --tag "$name" --tag "$IMAGE:latest" "$name-amd64" "$name-arm64"
