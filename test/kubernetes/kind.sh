#!/usr/bin/env bash
# Runs check.sh in a kind cluster.
# usage: test/kubernetes/kind.sh [PART…]     needs docker, kubectl, helm, jq, the images of `make image` and the programs in bin/
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/bin:$PATH
check=$PWD/test/kubernetes/check.sh
work=$(mktemp -d)
GOBIN=$work "${GO:-go}" install sigs.k8s.io/kind@v0.33.0
cd "$work"
export KUBECONFIG=$work/kubeconfig
cluster=bizra-$$

finish() {
	local status=$?
	set +e
	if ((status != 0)); then
		kubectl -n agents describe pods
		kubectl -n agents logs -l app.kubernetes.io/instance=acme --prefix --tail 100
	fi
	./kind delete cluster --name $cluster
	rm -rf "$work"
}
trap finish EXIT

./kind create cluster --name $cluster --wait 5m
for image in {bizra,bizra-lake,bizra-sim}:{latest,0.2.0}; do
	docker tag "localhost/${image%:*}" "localhost/$image"
	./kind load docker-image "localhost/$image" --name $cluster
done

SKIP='Resize the volumes' "$check" "$@" # the volumes of kind cannot grow
