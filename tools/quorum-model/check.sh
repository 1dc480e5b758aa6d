#!/usr/bin/env bash
# Checks the model with Spin and a C compiler, and fails unless each case has the expected result.
# Without arguments it runs every case. For one: check.sh safe|unsafe NAME -DFLAG=VALUE...
set -u
model=$(realpath "$(dirname "$0")/quorum.pml")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work" && cp "$model" . || exit 2
TIMEFORMAT='  %U s CPU'
status=0

check() {
  local expected=$1 name=$2 result=incomplete
  shift 2
  echo "$expected: $name ($*)"
  spin "$@" -a quorum.pml && cc -O1 -w -DSAFETY -DNOREDUCE -DMEMLIM=4000 -o pan pan.c || exit 2
  { time ./pan -E -n -w25 >out; } 2>&1
  grep -E 'errors:|states, stored|too small|MEMLIM' out | sed 's/^ */  /'
  if grep -q '^pan:.*assertion violated' out; then
    result=unsafe
    spin "$@" -t -T -B quorum.pml | grep -E '^(client|member|time)' | paste -sd';' - | sed 's/^/  /;s/;/; /g'
  elif grep -q 'errors: 0$' out && ! grep -qE 'not completed|too small|MEMLIM' out; then
    result=safe
  fi
  [ "$result" = "$expected" ] || { echo "  FAILED: the result is $result"; status=1; }
}

if [ $# -gt 0 ]; then
  check "$@"
  exit $status
fi

# Early expiries break exclusion, so these cases check only the tokens.
EXPIRIES=(-DRESTARTS=0 -DJUMPS=3 -DEXCLUSION=0)
RETRY=("${EXPIRIES[@]}" -DRETRIES=1 -DRENEWALS=0 -DHORIZON=0)
EARLY=(-DEARLY=1 -DRESTARTS=0 -DRENEWALS=0)

check safe 'the protocol as built'
check safe 'durable counters need no clocks for tokens' "${EXPIRIES[@]}" -DNO_CLOCK=1 -DAHEAD=5
check safe 'a retry returns no outdated token' "${RETRY[@]}"
check safe 'a waiter that was notified too early asks again' "${EARLY[@]}"
check unsafe 'no grace period' -DGRACE=0
check unsafe 'grace period shorter than the TTL' -DGRACE=1 -DSKEW=0
check unsafe 'one clock jump' -DJUMPS=1 -DRESTARTS=0
check unsafe 'deadline counted from the reply' -DFROM_REPLY=1 -DRESTARTS=0
check unsafe 'no write-back' -DNO_WRITE_BACK=1 -DRESTARTS=0
check unsafe 'write-back counts a refusal' -DBLIND_WRITE_BACK=1 -DRESTARTS=0 -DJUMPS=1 -DEXCLUSION=0
check unsafe 'a retry counts higher grants' "${RETRY[@]}" -DCOUNT_HIGHER=1
check unsafe 'a repeated grant keeps its old expiry' "${EARLY[@]}" -DNO_RESTORE=1
check unsafe 'counters restart from zero' -DNO_CLOCK=1
check unsafe 'skew above the grace period' -DSKEW=3
check unsafe 'one counter ahead of correct clocks' -DAHEAD=100 -DSKEW=0
exit $status
