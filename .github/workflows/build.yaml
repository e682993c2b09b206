# SPDX-License-Identifier: Apache-2.0
# Each push is built and tested as `./dev test --all` does it. A tag such as v0.5.0 becomes a release, with what
# `./dev package` makes attached to it.
name: build
on:
  push:
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    container:
      image: debian:bookworm
      options: --privileged        # tests cut networks and fill disks of their own
    timeout-minutes: 120
    steps:
      - name: what the checkout needs
        run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates
      - uses: actions/checkout@v7
      - name: trust the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: the compiler cache, the tools and DuckDB of an earlier run
        uses: actions/cache@v6
        with:
          path: |
            ~/.cache/ccache
            ~/.cache/quorate
          key: gate-${{ github.sha }}
          restore-keys: gate-
      - uses: actions/setup-go@v7
        with:
          go-version-file: test/verify/checker/go.mod
      - name: micromamba, with which ./dev installs GCC and the other tools
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: ./dev test --all

  package:
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    container:
      image: debian:bookworm
      options: --privileged --init # the image is bootstrapped here, and the tests run containers
    timeout-minutes: 180
    steps:
      - name: what the checkout needs
        run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: micromamba, with which ./dev installs GCC and the other tools
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: ./dev package --optimized
      - name: run the release files
        # Podman cannot keep its images on the overlay file system of this container.
        run: |
          TMPDIR="$RUNNER_TEMP" QUORATE_PACKAGES=build/package \
            ./dev pytest --soak test/release/test_package.py
      - run: ./dev docs
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.architecture }}
          path: build/package/

  release:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [test, package]
    runs-on: ubuntu-latest
    permissions:
      contents: write
      id-token: write      # for the certificate that signs the attestation
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
      - name: join the files of both architectures
        run: |
          (cd amd64 && sha256sum --check SHA256SUMS)
          (cd arm64 && sha256sum --check SHA256SUMS)
          mv amd64 packages
          mv arm64/*arm64* packages/
          cd packages
          sha256sum quorate* >SHA256SUMS
      - name: the tag is the version of the sources
        run: test -f "packages/quorate-${GITHUB_REF_NAME#v}.tar.gz"
      - name: attest that this workflow has built the files
        uses: actions/attest@v4
        with:
          subject-path: packages/*
      - name: attach the files to the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" packages/* --repo "$GITHUB_REPOSITORY" --generate-notes
