#!/bin/sh
# start-node.sh ID RUN-FOLDER [OPTION...]: starts a node, or has it go on where it was if it was
# started in that folder before. What all the other files in this folder call.
#
# P2PGAN_KEYS is the folder with its keys. A node that has none there makes its own; the others let it
# in once they have what it puts into authorized_keys.
#
# Tested (tests/tools/test_deploy.py): the command lines that come of it, before and after a start.
set -eu
id=$1
folder=$2
shift 2
if ls "$folder/nodes/$id"/events*.jsonl* >/dev/null 2>&1; then
    set -- --resume "$@"
fi
if [ -n "${P2PGAN_KEYS:-}" ] && [ ! -e "$P2PGAN_KEYS/$id.key_secret" ]; then
    p2pgan keys new "$id" --out "$P2PGAN_KEYS"
fi
exec p2pgan node start --id "$id" --out "$folder" "$@"
