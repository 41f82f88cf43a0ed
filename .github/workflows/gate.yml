name: gate

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      # The full gate runs nightly, and on request.
      GATE: ${{ contains(fromJSON('["schedule", "workflow_dispatch"]'), github.event_name) && 'full' || '' }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The full gate builds the released commits, and both lint only files added since.
          fetch-depth: 0
          persist-credentials: false
      # The gate installs everything else itself.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Keeps the compiled dependencies. Each gate has a cache of its own, because the full one builds more.
      - uses: Swatinem/rust-cache@v2
        with:
          key: gate-${{ env.GATE }}
          cache-on-failure: true
      # As root, because the fault tests need namespaces and loop mounts.
      - run: sudo --preserve-env env CI=true "HOME=$HOME" "PATH=$PATH:$HOME/micromamba-bin" .ci/run ${GATE:+"$GATE"}
      # The cache is saved by the runner's user.
      - if: always()
        run: sudo chown --recursive "$USER" target ~/.cargo
