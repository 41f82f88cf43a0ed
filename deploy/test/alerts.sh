#!/bin/sh
# Checks and tests the alerts of deploy/monitoring/alerts.yaml, and those that ALERTS.md suggests. Needs promtool.
set -eu

here=$(dirname "$0")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# A rules file is what is below `spec:`.
sed '1,/^spec:/d' "$here/../monitoring/alerts.yaml" >"$work/rules.yaml"
{
    printf 'groups:\n- name: suggested\n  rules:\n'
    awk '/^```/ { is_rule = /yaml/; next } is_rule { print "  " $0 }' "$here/../../docs/operations/ALERTS.md"
} >"$work/suggested.yaml"
cp "$here/alerts.yaml" "$work"
promtool check rules "$work/rules.yaml" "$work/suggested.yaml"
promtool test rules "$work/alerts.yaml"
