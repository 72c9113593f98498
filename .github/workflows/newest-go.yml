# Releases and the ci workflow use the Go in deploy/release/go-version, but a new user installs the newest one.
# This is not a part of ci, so that a new Go release cannot delay a release of Felix.
name: newest-go

on:
  schedule:
    - cron: "43 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: stable}
      - run: make test
