# shellcheck shell=sh
# What the scripts run-released.sh share. They set $clients to this folder, and then source this file.
# Their arguments are pairs: a folder with a release's files, and the commit that its program is named after.
# This file starts a server for TICKETING_URL, and makes the folder $work. Both end with the script.
: "${2:?give a folder with a release, and the commit that its program is named after}"
work=$(mktemp -d)
unset TICKETING_SECRET TICKETING_SECRET_FILE
"${clients:?}/test-server.sh" --listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --ready-file "$work/ready" > "$work/log" 2>&1 &
server=$!
trap 'kill $server || :; wait; rm -rf "$work"' EXIT
until grep -qs '^pid=' "$work/ready"; do kill -0 $server || { cat "$work/log"; exit 1; }; sleep 0.1; done
TICKETING_URL=$(sed -n 's/^url=//p' "$work/ready")
export TICKETING_URL JOB_LOG="$work/jobs"

# Succeeds unless an earlier call had files with the same contents. A missing file ends the script.
seen=
is_new() {
    cat "$@" > "$work/contents" || exit 1
    sum="<$(cksum < "$work/contents")>"
    case $seen in *"$sum"*) return 1 ;; esac
    seen=$seen$sum
}

# Runs a program until it has finished one scheduled job, and then stops it.
run_one_job() {
    rm -f "$JOB_LOG"
    timeout 60 "$@" &
    until grep -qs '^end' "$JOB_LOG"; do kill -0 $!; sleep 0.1; done
    kill $!
    wait $!
}
