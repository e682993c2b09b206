# SPDX-License-Identifier: Apache-2.0
# Every night: all that searches or measures. The last lines say how to repeat each failure.
name: soak
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-latest
    container:
      image: debian:bookworm
      options: --privileged --init # tests cut networks and fill disks of their own
    timeout-minutes: 330
    steps:
      - name: what the checkout needs
        run: apt-get update && apt-get install -y --no-install-recommends git ca-certificates
      - uses: actions/checkout@v7
      - name: trust the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: the foreign test suites come from Debian's source packages
        run: |
          sed -i 's/^Types: deb$/Types: deb deb-src/' /etc/apt/sources.list.d/debian.sources
          apt-get update
      - uses: actions/setup-go@v7
        with:
          go-version-file: test/verify/checker/go.mod
      - name: micromamba, with which ./dev installs GCC and the other tools
        uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Podman cannot keep its images on the overlay file system of this container.
      - run: TMPDIR="$RUNNER_TEMP" ./dev soak --minutes 300 --complete
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: soak-logs
          path: build/soak/

  # Fails if a dependency of the latest release has a serious advisory for which a fix exists.
  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: scanner
          create-args: grype
          init-shell: none
      - name: download the lists of dependencies
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release download --repo "$GITHUB_REPOSITORY" --pattern '*.cdx.json'
      - name: scan them
        run: |
          status=0
          for list in *.cdx.json; do
            micromamba run -n scanner grype "sbom:$list" --only-fixed --fail-on high || status=1
          done
          exit "$status"
