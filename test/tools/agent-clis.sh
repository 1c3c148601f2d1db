#!/usr/bin/env bash
# Runs six real agent CLIs with bizra-hook, and shows what they do when the hook denies, crashes, is missing or hangs.
# usage: test/tools/agent-clis.sh [--only claude,codex] [--case injected] [--bare]     as root, since the CLIs run without network
#
# Installs the CLIs with npm into $AGENT_CLIS (default: /var/cache/bizra-agent-clis, 1.5 GB) if they are missing.
# AGENT_CLIS_VERSIONS=latest takes the newest ones instead of those that docs/agents/hooks.md describes.
set -euo pipefail
cd "$(dirname "$0")/../.."
clis=${AGENT_CLIS:-/var/cache/bizra-agent-clis} # not in the home of root, which the CLIs cannot read
go=${GO:-go}
packages=(@anthropic-ai/claude-code@2.1.353 @openai/codex@0.177.3 @google/gemini-cli@0.72.0 @github/copilot@1.0.102 @qwen-code/qwen-code@0.35.1 opencode-ai@1.19.5)
if [ "${AGENT_CLIS_VERSIONS:-}" = latest ]; then
	packages=("${packages[@]%@*}")
fi

for program in npm node git unshare ip setpriv; do
	if ! command -v "$program" >/dev/null; then
		echo "agent-clis: $program is missing: apt-get install npm git util-linux iproute2" >&2
		exit 1
	fi
done
if [ "$(id -u)" != 0 ]; then
	echo "agent-clis: only root can take the network away from the CLIs: run it with sudo" >&2
	exit 1
fi
if [ ! -x "$clis/node_modules/.bin/opencode" ] || [ "${AGENT_CLIS_VERSIONS:-}" = latest ]; then
	mkdir -p "$clis"
	npm install --prefix "$clis" --no-audit --no-fund --loglevel=error "${packages[@]}"
fi

# The CLIs run as an ordinary user, who must be able to read the programs.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
mkdir "$work/bin" "$work/homes"
$go build -o "$work/bin/" ./cmd/bizra ./cmd/bizra-hook ./cmd/bizra-guard
$go build -o "$work/clilab" ./test/clilab
chown 65534:65534 "$work/homes"
cd "$work/homes"
env -i PATH="$clis/node_modules/.bin:$(dirname "$(command -v node)"):/usr/local/bin:/usr/bin:/bin" LANG=C.UTF-8 HOME="$work/homes" \
	unshare --net -- sh -c 'ip link set lo up; exec setpriv --reuid=65534 --regid=65534 --clear-groups --no-new-privs "$@"' sh \
	"$work/clilab" --bin "$work/bin" --scratch "$work/homes" "$@"
