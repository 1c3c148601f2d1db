#!/usr/bin/env bash
# Builds the SDKs' packages into a folder. Each contains bizra-guard for one platform.
# usage: scripts/packages.sh wheel|npm FOLDER [OS/ARCH…]     (default: this machine's platform)
#        scripts/packages.sh modules                         (only installs what compiles the TypeScript)
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}

if [ "$1" != wheel ]; then
	command -v npm >/dev/null || { echo "npm is missing: install Node.js 26 or newer" >&2 && exit 1; }
	if ! cmp -s sdk/typescript/{package-lock.json,node_modules/.installed}; then
		npm ci --prefix sdk/typescript --ignore-scripts --no-audit --no-fund --loglevel error
		cp sdk/typescript/{package-lock.json,node_modules/.installed}
	fi
	[ "$1" = npm ] || exit 0
	npm run --silent --prefix sdk/typescript build
fi

kind=$1
mkdir -p "$2"
folder=$(cd "$2" && pwd)
shift 2
[ $# -gt 0 ] || set -- "$("$go" env GOOS)/$("$go" env GOARCH)"
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT

for platform; do
	export GOOS=${platform%/*} GOARCH=${platform#*/} CGO_ENABLED=0
	if [ "$kind" = wheel ]; then
		python3 -m pip wheel --quiet --no-deps --wheel-dir "$folder" ./sdk/python
		continue
	fi
	cp -R LICENSE sdk/typescript/{package.json,README.md,dist} "$stage"
	"$go" build -ldflags '-s -w' -o "$stage/bin/bizra-guard" ./cmd/bizra-guard
	PLATFORMS=$platform scripts/licenses/notices.sh "$stage/THIRD_PARTY_NOTICES" cmd/bizra-guard
	( # With os and cpu, npm refuses the archive of another platform.
		cd "$stage"
		npm pkg set "os[0]=$GOOS" "cpu[0]=${GOARCH/amd64/x64}"
		archive=$(npm pack --silent --ignore-scripts)
		mv "$archive" "$folder/${archive%.tgz}-$GOOS-$GOARCH.tgz"
	)
done
