#!/usr/bin/env bash
# Runs the Indexed Job of the simulator with the commands of docs/cluster/simulation.md, for a tree of 80 nodes in 2 shares.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
cd "$(mktemp -d)"

kubectl --kubeconfig "${KUBECONFIG:?name a cluster for tests}" config view --flatten >kubeconfig
export KUBECONFIG=$PWD/kubeconfig
kubectl create namespace simulator # fails if somebody uses it
kubectl label namespace simulator pod-security.kubernetes.io/enforce=restricted
kubectl config set-context --current --namespace simulator
kubectl create -f "$repo/deploy/sim-tree.yaml" --dry-run=server --validate=strict --warnings-as-errors

# On a single node, two pods can share a volume of any class.
mkdir deploy
sed -E -e 's,(completions: |INDEX\)/)100,\12,' \
	-e 's/--nodes=100000/--nodes=80, --small/' \
	-e '/cpu: /d' \
	-e 's/ReadWriteMany/ReadWriteOnce/' "$repo/deploy/sim-tree.yaml" >deploy/sim-tree.yaml

sed -n '/^## Run the shares on Kubernetes/,/^## /s/^kubectl/&/p' "$repo/docs/cluster/simulation.md" | sed s/=1h/=5m/ >commands
bash -e commands | tee output
tr -s '[:space:]' ' ' <output | grep "not all running concurrently" >/dev/null # the summary is wrapped
echo PASS
