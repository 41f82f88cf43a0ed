# A tag such as v1.2.3 makes a release: see docs/internals/RELEASING.md. This workflow has not run on a forge yet.
# The full gate lints it, and runs its scripts against local stand-ins for the registries.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

# Git 3.0 defaults to SHA-256 and reftable, with which Go 1.19 and `cargo package` fail.
env:
  GIT_DEFAULT_HASH: sha1
  GIT_DEFAULT_REF_FORMAT: files

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: deploy/release/check

  # It runs beside the builds, so that running it again builds no other binary.
  gate:
    needs: check
    uses: ./.github/workflows/gate.yml

  binary:
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      matrix:
        architecture: [x86_64, aarch64]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup toolchain install && rustup component add llvm-tools && rustup target add ${{ matrix.architecture }}-unknown-linux-gnu
      - run: pip install --requirement deploy/release/linker.txt
      - run: deploy/release/portable.sh ${{ matrix.architecture }} target/dist/${{ matrix.architecture }}/ticketing
      - uses: actions/upload-artifact@v7
        with:
          name: binary-${{ matrix.architecture }}
          path: target/dist

  build:
    needs: binary
    # It has rustup, buildah and a JDK.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      QEMU_LD_PREFIX: /usr/aarch64-linux-gnu
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - uses: actions/setup-node@v6
        with: { node-version: 20 }
      - uses: azure/setup-helm@v5
        with: { version: v4.2.4 }
      - run: rustup toolchain install && pip install --requirement deploy/release/requirements.txt && npm install --global typescript@5.9.3
      - run: sudo apt-get update && sudo apt-get install --yes qemu-user-static binutils-aarch64-linux-gnu libc6-arm64-cross maven
      # Ubuntu's Maven, as in the gate. The runner's own follows the newest release.
      - run: echo /usr/share/maven/bin >>"$GITHUB_PATH"
      - uses: actions/download-artifact@v8
        with:
          pattern: binary-*
          merge-multiple: true
          path: target/dist
      # An artifact loses its file modes.
      - run: chmod +x target/dist/*/ticketing && deploy/release/build target/dist/*/ticketing target/release-files
      - uses: actions/upload-artifact@v7
        with:
          name: release-files
          path: target/release-files

  # No job needs this one, so its failure blocks nothing. It waits for the gate, because an attestation is public too.
  attest:
    needs: [gate, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release-files
          path: target/release-files
      - uses: actions/attest@v4
        with:
          subject-path: target/release-files/*

  publish:
    needs: [gate, build]
    # It has gh, gpg and buildah.
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      # For npm's trusted publishing.
      id-token: write
    strategy:
      # A job for each destination, so that one that fails can be run again alone.
      fail-fast: false
      matrix:
        destination: [forge, go, crates, pypi, npm, maven, registry]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: ${{ matrix.destination == 'go' }}
      - if: matrix.destination == 'crates'
        run: rustup toolchain install
      - if: matrix.destination == 'pypi'
        run: pipx install "$(grep ^twine deploy/release/requirements.txt)"
      - if: matrix.destination == 'npm'
        uses: actions/setup-node@v6
        with:
          node-version: 24
      - if: matrix.destination == 'registry'
        uses: azure/setup-helm@v5
        with: { version: v4.2.4 }
      - uses: actions/download-artifact@v8
        with:
          name: release-files
          path: target/release-files
      - run: deploy/release/publish ${{ matrix.destination }} target/release-files
        # Each job gets only its own secrets.
        env:
          GH_TOKEN: ${{ matrix.destination == 'forge' && github.token || '' }}
          CARGO_REGISTRY_TOKEN: ${{ matrix.destination == 'crates' && secrets.CARGO_REGISTRY_TOKEN || '' }}
          PYPI_TOKEN: ${{ matrix.destination == 'pypi' && secrets.PYPI_TOKEN || '' }}
          NPM_TOKEN: ${{ matrix.destination == 'npm' && secrets.NPM_TOKEN || '' }}
          NPM_TRUSTED_PUBLISHING: ${{ vars.NPM_TRUSTED_PUBLISHING == 'true' && 'true' || '' }}
          MAVEN_TOKEN: ${{ matrix.destination == 'maven' && secrets.MAVEN_TOKEN || '' }}
          MAVEN_GPG_KEY: ${{ matrix.destination == 'maven' && secrets.MAVEN_GPG_KEY || '' }}
          MAVEN_GPG_PASSPHRASE: ${{ matrix.destination == 'maven' && secrets.MAVEN_GPG_PASSPHRASE || '' }}
          MAVEN_PORTAL_URL: ${{ vars.MAVEN_PORTAL_URL }}
          REGISTRY_PASSWORD: ${{ matrix.destination == 'registry' && secrets.REGISTRY_PASSWORD || '' }}
          REGISTRY_USERNAME: ${{ vars.REGISTRY_USERNAME }}
