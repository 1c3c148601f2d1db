#!/usr/bin/env bash
# Starts SeaweedFS, mounts a bucket with the commands of docs/cluster/backup.md, and runs a command with BIZRA_MOUNTS.
# It installs what is missing into bin/archive. It needs FUSE, Node, Python with venv, curl, and micromamba or conda.
# usage: test/tools/archive.sh COMMAND…
set -euo pipefail
cache=$PWD/bin/archive
export PATH=$cache/venv/bin:$PATH:$cache/programs/bin PYTHONPATH=$PWD/sdk/python/src PYTHONDONTWRITEBYTECODE=1

if ! command -v fusermount3 >/dev/null || [ ! -w /dev/fuse ]; then
	echo "this check mounts a bucket: it needs fusermount3, and access to /dev/fuse" >&2
	exit 1
fi
if ! hash rclone weed 2>/dev/null; then
	installer=$(command -v micromamba || command -v conda) || { echo "put rclone and weed on the PATH, or install micromamba" >&2; exit 1; }
	"$installer" create --yes --quiet --prefix "$cache/programs" --override-channels --channel conda-forge rclone=1.73 seaweedfs=4.18
fi
if ! python3 -c 'import bizra.verify' 2>/dev/null; then
	python3 -m venv --clear "$cache/venv"
	"$cache/venv/bin/pip" install --quiet --constraint test/sdk/constraints.txt blake3 httpx pynacl
fi

work=$(mktemp -d)
mkdir -p "$work"/{backup/eu,archive/eu,s3}
read -ra ports < <(python3 -c '
import socket
print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(8)]])')
flags=()
for name in {s3,filer,master,volume}.port {s3,filer,master,volume}.port.grpc; do
	flags+=("-$name=${ports[${#flags[@]}]}")
done

unset "${!AWS_@}"
export AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=PASSWORD
export RCLONE_CONFIG=/dev/null RCLONE_CACHE_DIR=$work/cache RCLONE_CONFIG_S3_TYPE=s3 RCLONE_CONFIG_S3_PROVIDER=SeaweedFS
export RCLONE_CONFIG_S3_ENV_AUTH=true RCLONE_CONFIG_S3_ENDPOINT=http://127.0.0.1:${ports[0]}

(cd "$work/s3" && exec weed server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3 -s3.port.iceberg=0 -volume.max=100 \
	-master.telemetry=false -master.volumeSizeLimitMB=64 "${flags[@]}" >log 2>&1) &
server=$!
finish() {
	for mount in "$work"/{backup,archive}/eu; do fusermount3 -uz "$mount" || true; done
	kill -KILL "$server" || true
	wait "$server" 2>/dev/null || true
	rm -rf --one-file-system "$work"
}
trap finish EXIT

curl --silent --fail --retry 120 --retry-delay 1 --retry-all-errors "$RCLONE_CONFIG_S3_ENDPOINT/status" || { tail "$work/s3/log" >&2; exit 1; }
rclone mkdir s3:bucket
grep '^rclone mount ' docs/cluster/backup.md | sed "s| /| $work/|" | bash -ex
BIZRA_MOUNTS=$work "$@"
