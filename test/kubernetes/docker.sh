#!/usr/bin/env bash
# Runs the images and deploy/compose.yaml with the commands that they document. Needs bizra, curl, docker and Compose.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
cd "$(mktemp -d)"
export BIZRA_HOME=$PWD/home BIZRA_PASSPHRASE="only for this test"
export COMPOSE_FILE=$repo/deploy/compose.yaml COMPOSE_PROJECT_NAME=bizra-check-$$
demo=bizra-demo-$$

compose() { if command -v docker-compose >/dev/null; then docker-compose "$@"; else docker compose "$@"; fi; }
trap 'docker rm --force --volumes $demo; compose down --volumes' EXIT

# printed PATTERN COMMAND… waits until a command prints something that matches, and prints that.
printed() {
	local end=$((SECONDS + 90))
	until grep -Eo -m 1 "$1" <<<"$("${@:2}" 2>&1)"; do
		((SECONDS < end)) || { echo "FAIL: \`${*:2}\` does not print $1" >&2 && "${@:2}" >&2; return 1; }
		sleep 1
	done
}

echo "=== The images"
docker run --rm localhost/bizra-lake --version
docker run --detach --name $demo -p 127.0.0.1:8420:8420 localhost/bizra dev --traffic --http 0.0.0.0:8420
url=$(printed 'http://127\.0\.0\.1:8420' docker logs $demo)
printed '<title>.*</title>' curl -fsSL "$url"
docker stop $demo

echo "=== Compose"
compose up --detach eu-1
bizra login "$(printed 'bz1\S+' compose logs eu-1)"

bizra invite voter --uses 2 --yes >invited 2>&1 &
BIZRA_INVITATION=$(printed 'bz1\S+' cat invited) compose up --detach
printed '3 voters; one can fail' cat invited

bizra keygen --out agent.key
bizra access register --owner acme builder=agent.key
bizra session open first --key agent.key

echo "=== New containers continue the region, without its bootstrap voter and without a line"
compose down
compose up --detach eu-2 eu-3
printed 'builder' bizra session show first
bizra session open second --key agent.key
printed '\(healthy\)' compose ps eu-2
echo PASS
