#!/bin/sh
# start-node.sh ID RUN-FOLDER [OPTION...]: starts a node, or resumes it if it was started in that
# folder before. All other files for nodes in this folder call it.
#
# P2PGAN_KEYS is the folder with its keys. A node that has none there makes its own; the others let it
# in once they have what it puts into authorized_keys. With a group file, the key must exist already.
#
# With NODE_RESTARTS=N, it starts the node again up to N times, after a crash or an error that may
# pass, such as a full disk or an absent coordinator. It ends with the node's last exit status.
# With NODE_RETRY_STATUS=N, it ends with status N after such an error, and so leaves the restart to a
# service manager, whose timeouts and watchdog then begin anew.
#
# Tested (tests/tools/test_deploy.py): the command lines that come of it, and its restarts.
set -eu
id=$1
folder=$2
shift 2
log=$folder/nodes/$id/events.jsonl

if [ -n "${P2PGAN_KEYS:-}" ] && [ ! -e "$P2PGAN_KEYS/$id.key_secret" ]; then
    p2pgan keys new "$id" --out "$P2PGAN_KEYS"
fi

start() {
    if ls "$folder/nodes/$id"/events*.jsonl* >/dev/null 2>&1; then
        set -- --resume "$@"
    fi
    exec p2pgan node start --id "$id" --out "$folder" "$@"
}

outcome() {
    tail -n 2 "$log" 2>/dev/null | grep '"kind":"run_outcome"' || true
}

# A signal has killed the node, it has logged the problem `failed`, or it could not log an outcome, as
# with a full disk or a busy port. A diverged generator or an incomplete run would only come again.
may_pass() {
    if [ "$status" -gt 130 ]; then
        return 0
    fi
    [ "$status" -eq 1 ] || return 1
    [ -z "$(outcome)" ] || [ "$(outcome)" = "$before" ] || outcome | grep -q '"code":"failed"'
}

left=${NODE_RESTARTS:-0}
if [ "$left" -eq 0 ] && [ -z "${NODE_RETRY_STATUS:-}" ]; then
    start "$@"
fi

unset WATCHDOG_PID # it names this shell, but the node feeds systemd's watchdog
node=
trap 'is_stopped=1; kill -TERM "$node" 2>/dev/null || true' TERM INT HUP
while :; do
    before=$(outcome)
    start "$@" &
    node=$!
    # A signal to this shell ends `wait` before the node has saved.
    while status=0; wait "$node" || status=$?; kill -0 "$node" 2>/dev/null; do :; done
    if [ -n "${is_stopped:-}" ] || ! may_pass; then
        exit "$status"
    fi
    if [ "$left" -eq 0 ]; then
        exit "${NODE_RETRY_STATUS:-$status}"
    fi
    left=$((left - 1))
    sleep "${NODE_RESTART_WAIT_S:-5}"
    if [ -n "${is_stopped:-}" ]; then
        exit "$status"
    fi
done
