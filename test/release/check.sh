#!/usr/bin/env bash
# Installs each part of a release on an empty Debian of its own, which has no Go, no source and no network.
# inside.sh says what happens there. `make check-release` first builds dist/ and the images.
# usage: test/release/check.sh [PART…]     needs root, debootstrap, systemd-nspawn, buildah, micromamba, pip and npm
set -euo pipefail
cd "$(dirname "$0")/../.."
[ "$EUID" = 0 ] || { echo "this check starts containers: run it as root" >&2 && exit 2; }
[ $# -gt 0 ] || set -- archive deb rpm wheel npm images

suite=trixie # Debian 13
python=$(cat .python-version)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/bizra/release

# What each part adds to the smallest Debian: only what its user must have anyway.
declare -A needs=([archive]='' [deb]='systemd dbus sudo openssl' [rpm]=rpm [wheel]='' [npm]='' [images]='podman crun uidmap')
# Debian's Python and Node.js are too old for the SDKs, so these come from conda-forge.
declare -A runtimes=([wheel]=python=$python [npm]=nodejs=26)

# The containers see this folder as /release.
files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
find dist -maxdepth 1 -type f -exec cp -t "$files" {} +
cp --parents docs/install.md docs/cluster/{backup,operations}.md sdk/{python,typescript}/README.md "$files"
cp test/release/inside.sh "$files"

# container FOLDER ARGUMENT… works on a host without a running systemd, too. There, /run may be on a disk, which nspawn does not expect.
container() {
	SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 unshare --mount sh -c 'mount --mkdir -t tmpfs none /run/systemd/nspawn && exec "$@"' sh \
		systemd-nspawn --quiet --register=no --keep-unit --console=read-only --directory "$@"
}

# prepare PART makes the Debian for a part, and keeps it for later runs.
prepare() {
	local system=$cache/$suite-$1 new=$cache/new
	[ ! -d "$system" ] || return 0
	rm -rf "$new"
	mkdir -p "$cache"

	if [ ! -d "$cache/$suite" ]; then
		debootstrap --variant=minbase $suite "$new"
		mv "$new" "$cache/$suite"
	fi

	cp -a "$cache/$suite" "$new"
	container "$new" --bind-ro /etc/hosts --setenv DEBIAN_FRONTEND=noninteractive \
		sh -ec "apt-get install -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io ${needs[$1]} >/dev/null"

	if [ -v "runtimes[$1]" ]; then
		micromamba create --yes --quiet --prefix "$new/opt/runtime" --relocate-prefix /opt/runtime \
			--override-channels --channel conda-forge "${runtimes[$1]}"
		container "$new" sh -c 'ln -s /opt/runtime/bin/* /usr/local/bin'
	fi

	# Our package recommends this one, and is installed without a network.
	[ "$1" != deb ] || container "$new" --bind-ro /etc/hosts apt-get install -qq --download-only ca-certificates
	mv "$new" "$system"
}

# download PART gets what a user would get from a registry.
download() {
	case $1 in
	wheel)
		python3 -m pip download --quiet --python-version $python --only-binary :all: --dest "$files/pip" dist/*linux*"$(uname -m)".whl
		;;
	npm)
		npm install --loglevel error --no-audit --no-fund --prefix "$files/npm" \
			"$files"/*-linux-"$(dpkg --print-architecture)".tgz
		rm -r "$files"/npm/node_modules/{bizra,.package-lock.json}
		;;
	images)
		for name in bizra bizra-sim bizra-lake; do
			buildah push --quiet "localhost/$name" "docker-archive:$files/$name.image:localhost/$name"
		done
		;;
	esac
}

failed=
for part; do
	[ -v "needs[$part]" ] || { echo "there is no part $part; choose among ${!needs[*]}" >&2 && exit 2; }
	echo "== $part"
	prepare "$part"
	download "$part"
	chmod -R a+rX "$files"

	command=(--as-pid2 /release/inside.sh "$part")
	if [ "$part" = deb ]; then # its service runs under a real systemd
		command=(--bind-ro "$PWD/test/release/check.service:/etc/systemd/system/check.service" --boot
			systemd.unit=check.service systemd.mask=console-getty.service systemd.show_status=no systemd.log_level=warning)
	fi

	# Podman needs a keyring.
	container "$cache/$suite-$part" --volatile=overlay --private-network --bind-ro "$files:/release" \
		--system-call-filter @keyring "${command[@]}" | tee "$files/output" || true
	grep -q "PASS $part" "$files/output" || failed+=" $part"
done

[ -z "$failed" ] || { echo "failed:$failed" >&2 && exit 1; }
