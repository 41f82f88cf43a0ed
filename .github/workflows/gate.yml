name: gate

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  # A release runs the quick gate.
  workflow_call:

permissions:
  contents: read

# Git 3.0 defaults to SHA-256 and reftable, with which Go 1.19 and `cargo package` fail.
env:
  GIT_DEFAULT_HASH: sha1
  GIT_DEFAULT_REF_FORMAT: files

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      jobs: ${{ steps.plan.outputs.jobs }}
      seed: ${{ steps.plan.outputs.seed }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      # The full gate runs nightly and on request, with one new seed for all its jobs.
      - id: plan
        run: |
          case $GITHUB_EVENT_NAME in
          schedule | workflow_dispatch) jobs=$(.ci/jobs full) seed=$SRANDOM ;;
          *) jobs=$(.ci/jobs) seed= ;;
          esac
          printf 'jobs=%s\nseed=%s\n' "$jobs" "$seed" >>"$GITHUB_OUTPUT"

  parts:
    name: ${{ matrix.parts }}
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ needs.plan.outputs.seed && 240 || 90 }}
    strategy:
      fail-fast: false
      matrix:
        parts: ${{ fromJSON(needs.plan.outputs.jobs) }}
    env:
      GATE_SEED: ${{ needs.plan.outputs.seed }}
      PARTS: ${{ matrix.parts }}
    steps:
      - uses: actions/checkout@v6
        with:
          # The full gate builds the released commits, and both lint only files added since.
          fetch-depth: 0
          persist-credentials: false
      # The runner's own versions of these change without a commit here, and a new one could block a release.
      - uses: actions/setup-go@v6
        with: { go-version: "1.19", cache: false }
      - uses: actions/setup-node@v6
        with: { node-version: 20 }
      - run: npm install --global typescript@5.9.3
      # The gate installs everything else itself.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      # There is no cache: rust-cache empties the folders of target/tools, which the gate then takes for installed tools.
      # As root, because the fault tests need namespaces and loop mounts.
      - run: |
          read -r -a parts <<<"$PARTS"
          sudo --preserve-env env CI=true "HOME=$HOME" "PATH=$PATH:$HOME/micromamba-bin" .ci/run "${parts[@]}"
