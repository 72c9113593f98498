# Publishes archives, their checksums and a multi-platform image for a tag such as v1.2.3 or v1.2.3-rc.1.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions:
  contents: read

env:
  VERSION: ${{ github.ref_name }}

jobs:
  archives:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version-file: go.mod, cache: false}
      - name: Check that the tag matches the source
        run: grep -Fx "const Release = \"${VERSION#v}\"" internal/version/version.go
      - run: make test
      - run: make dist
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: dist, if-no-files-found: error}

  image:
    needs: archives
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions: {contents: read, packages: write}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      # The Dockerfile cross-compiles, so no emulator is needed.
      - run: docker buildx create --use
      - name: Check that the image starts
        run: |
          docker buildx build -f deploy/Dockerfile --build-arg COMMIT="${GITHUB_SHA::8}" --tag felix --load .
          docker compose -f deploy/compose/dev.yml up --wait
          docker compose -f deploy/compose/dev.yml exec -T felix felixctl topic create check
      - name: Push the image
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker buildx build -f deploy/Dockerfile --build-arg COMMIT="${GITHUB_SHA::8}" --platform linux/amd64,linux/arm64 \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --tag "ghcr.io/${GITHUB_REPOSITORY,,}:${VERSION#v}" --push .

  release:
    needs: [archives, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions: {contents: write}
    steps:
      - uses: actions/download-artifact@v5
        with: {name: dist, path: dist}
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$VERSION" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --draft --generate-notes \
            --prerelease="$PRERELEASE"
