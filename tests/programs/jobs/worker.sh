#!/bin/sh
# A second TERM ends its cleanup, unless the argument is "", which ignores that.
second=${1--}
trap 'trap "$second" TERM; kill $! 2>&-; sleep 2; : >cleaned; exit' TERM
sleep 600 &
until [ "$(cat /proc/$!/comm)" = sleep ]; do sleep 0.1; done
: >ready
wait
