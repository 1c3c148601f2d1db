#!/usr/bin/env bash
# Installs the chart in a kind cluster as docs/guides/kubernetes.md does, waits until the region is ready, and submits a proof.
# usage: test/tools/kind.sh     needs docker, kubectl, helm, openssl, the image localhost/bizra and the programs in bin/
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/bin:$PATH
chart=$PWD/deploy/helm/bizra
work=$(mktemp -d)
GOBIN=$work "${GO:-go}" install sigs.k8s.io/kind@v0.33.0
cd "$work"
export KUBECONFIG=$work/kubeconfig
cluster=bizra-$$
forward=

finish() {
	local status=$?
	set +e
	if ((status != 0)); then
		kubectl -n agents describe pods
		kubectl -n agents logs -l app.kubernetes.io/instance=acme --prefix --tail 100
	fi
	[ -z "$forward" ] || kill "$forward"
	./kind delete cluster --name $cluster
	rm -rf "$work"
}
trap finish EXIT

./kind create cluster --name $cluster --wait 5m
./kind load docker-image localhost/bizra:latest --name $cluster

addresses=()
for i in 1 2 3; do addresses+=(--address "eu-$i=/dns4/acme-$((i - 1)).acme-nodes.agents.svc.cluster.local/tcp/4420"); done
bizra federation new --name acme --regions eu --voters 3 --out acme "${addresses[@]}"
kubectl create namespace agents
for n in eu-1 eu-2 eu-3; do kubectl -n agents create secret generic bizra-$n --from-file=acme/$n; done
openssl req -x509 -newkey rsa:3072 -nodes -days 1 -keyout tls.key -out tls.crt -subj /CN=acme -addext subjectAltName=DNS:acme,DNS:localhost
kubectl -n agents create secret generic tls --type kubernetes.io/tls --from-file=tls.key --from-file=tls.crt --from-file=ca.crt=tls.crt
# With the default request, three nodes and Kubernetes itself do not fit on two cores.
helm -n agents install acme "$chart" --set tlsSecret=tls,resources.requests.cpu=100m \
	--set image.repository=localhost/bizra,image.tag=latest,image.pullPolicy=Never
kubectl -n agents rollout status statefulset/acme --timeout 5m # a pod is ready when its /readyz says so

kubectl -n agents port-forward acme-0 :4420 :8420 >forwarded &
forward=$!
until grep -qs -- '-> 8420$' forwarded; do
	kill -0 $forward
	sleep 0.1
done
port() { sed -n "s/.*127\.0\.0\.1:\([0-9]*\) -> $1\$/\1/p" forwarded; }

export BIZRA_HOME=$work/home
id=$(kubectl -n agents logs acme-0 | sed -n 's|^listening .*/p2p/\([^ ]*\).*|\1|p')
bizra login --federation acme/federation.json --operator-key acme/operators/eu.key --node "/ip4/127.0.0.1/tcp/$(port 4420)/p2p/$id"
BIZRA_TOKEN=$(bizra token create --name ada --role operator)
BIZRA_NODE=https://localhost:$(port 8420)
export BIZRA_NODE BIZRA_TOKEN SSL_CERT_FILE=$work/tls.crt
bizra keygen --out agent.key
bizra agent register --operator-key acme/operators/eu.key --owner acme --agent builder=agent.key
bizra session open first --key agent.key --agent-id builder # fails unless the region accepts the proof
