#!/bin/bash
#SBATCH --job-name=p2pgan
#SBATCH --array=0-7
#SBATCH --cpus-per-task=2
#SBATCH --mem=2G
#SBATCH --time=04:00:00
#SBATCH --requeue
#SBATCH --open-mode=append
#SBATCH --signal=B:USR1@120
#
# A run as an array job: the first task is node 0, and so on; array ids follow each other (--array=0-7,
# --array=5-12), since an overlay has no gaps. At each start, a task writes where it is to the shared
# folder, waits until all have done so, and makes the overlay of their addresses. Two minutes before its
# time limit, it saves and requeues itself. To go on after `scancel`, submit it with the same SHARED.
#
# Submit it from the root of the repository; Slurm runs a copy of this file from another place.
#
#   $ SHARED=/scratch/$USER/first sbatch deploy/slurm.sh --algorithm gossip --iterations 100000
#
# For GPUs, put `--gpus=1 --mem=8G` before the name of this file.
#
# SHARED     a folder that all machines see (default: p2pgan-JOB in the current one); every task puts
#            its key there
# OVERLAY    an overlay family (default: complete)
# BASE_PORT  node I listens at BASE_PORT + I (default: 15550)
#
# Tested (tests/tools/test_deploy.py): two tasks run as Slurm would start, signal and requeue them.
# Tried under Slurm 22.05 on one machine, through time limits and `scancel`. UNTESTED: several
# machines, GPUs, and shared storage that shows files late.
set -euo pipefail
node=$((SLURM_ARRAY_TASK_ID - SLURM_ARRAY_TASK_MIN))
count=$((SLURM_ARRAY_TASK_MAX - SLURM_ARRAY_TASK_MIN + 1))
if [ "${SLURM_ARRAY_TASK_COUNT:-$count}" != "$count" ]; then
    echo "expected array ids that follow each other, got $SLURM_ARRAY_TASK_COUNT from" \
        "$SLURM_ARRAY_TASK_MIN to $SLURM_ARRAY_TASK_MAX - at --array" >&2
    exit 1
fi
shared=${SHARED:-$PWD/p2pgan-$SLURM_ARRAY_JOB_ID}
port=$((${BASE_PORT:-15550} + node))
here=tcp://$(hostname):$port

# A task that is stopped takes its address back, so that no other starts without it. One that has
# finished leaves it, so that no other waits for it.
address=$shared/addresses/$node
pid=
stop() {
    rm -f "$address"
    if [ -z "$pid" ]; then
        echo "stopped while waiting for the other tasks - at $shared" >&2
        exit 1
    fi
    kill -TERM "$pid" 2>/dev/null || true
}
trap stop TERM INT
trap 'is_out_of_time=1; stop' USR1

mkdir -p "$shared/addresses"
echo "$here" >"$address.part"
mv "$address.part" "$address"

# The others may be in the queue for as long as this task may run.
until hosts=$(cd "$shared/addresses" && seq 0 $((count - 1)) | xargs cat 2>/dev/null | paste -sd,); do
    sleep 1
done
p2pgan overlay new "${OVERLAY:-complete}" --hosts "$hosts" --force --out "$shared/overlay-$node.json"
mv "$shared/overlay-$node.json" "$shared/overlay.json"

export P2PGAN_KEYS="$shared/keys"
"$SLURM_SUBMIT_DIR/deploy/start-node.sh" "$node" "$shared/run" --run "${SLURM_JOB_NAME:-p2pgan}" \
    --overlay "$shared/overlay.json" --address "tcp://0.0.0.0:$port" --advertise "$here" "$@" &
pid=$!
# A signal to this shell ends `wait` before the node has saved.
while status=0; wait "$pid" || status=$?; kill -0 "$pid" 2>/dev/null; do :; done

if [ -n "${is_out_of_time:-}" ]; then
    scontrol requeue "${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID"
fi
exit "$status"
