name: gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The gate builds the released commits, and lints only files added since.
          fetch-depth: 0
          persist-credentials: false
      # The gate installs everything else itself.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # As root, because the fault tests need namespaces and loop mounts.
      - run: sudo --preserve-env env CI=true "PATH=$PATH:$HOME/micromamba-bin" .ci/run
