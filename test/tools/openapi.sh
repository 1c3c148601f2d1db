#!/usr/bin/env bash
# Sends random requests to a running node and compares its answers with openapi.json, with schemathesis.
# usage: test/tools/openapi.sh [OPTION...]     options of `schemathesis run`, such as --seed 2 or --max-time 600
#
# Needs Python 3.14 or later. Installs schemathesis into bin/schemathesis if it is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
version=4.32.5
venv=bin/schemathesis

if [ "$("$venv/bin/st" --version 2>/dev/null)" != "st, version $version" ]; then
	python3 -m venv --clear "$venv"
	"$venv/bin/pip" install --quiet "schemathesis==$version"
fi

work=$(mktemp -d)
bin/bizra dev --regions 1 --voters 1 --data-dir "$work/dev" --http 127.0.0.1:0 >"$work/node" &
node=$!
trap 'kill $node 2>/dev/null; wait $node || true; rm -rf "$work"' EXIT
until grep -q '^listening ' "$work/node"; do
	kill -0 $node
	sleep 0.1
done
BIZRA_NODE=$(awk '/^listening / { print $4 }' "$work/node")
export BIZRA_NODE

# Names that exist on the node, so that random requests find something.
bin/bizra keygen --out "$work/key" >/dev/null
for session in one two; do
	echo '{"action":"session.open","data":{"session":"'$session'"}}' | bin/bizra submit --key "$work/key"
done >"$work/answers"
bin/bizra status --json >>"$work/answers"
# names MEMBER...: the values of these members in the answers above, as a list in TOML.
names() {
	local IFS='|'
	grep -oE "\"($*)\": *\"[^\"]+\"" "$work/answers" | grep -oE '"[^"]+"$' | sort -u | paste -sd ,
}

cat >"$work/schemathesis.toml" <<END
hooks = "$PWD/test/tools/openapi.py"
request-timeout = 40
# Random proofs have no valid signature, and a JSON schema cannot state a limit in bytes.
checks.positive_data_acceptance.enabled = false

[dictionaries]
proofs.values = [$(names digest envelope_id)]
sessions.values = [$(names session)]
agents.values = [$(names agent_id)]

[[operations]]
include-path-regex = "^/v1/(proofs|documents)/"
parameters = { "path.id" = { dictionary = "proofs", probability = 0.8 } }

[[operations]]
include-path-regex = "^/v1/sessions/"
parameters = { "path.id" = { dictionary = "sessions", probability = 0.8 } }

[[operations]]
include-path-regex = "^/v1/agents/"
parameters = { "path.id" = { dictionary = "agents", probability = 0.8 } }

[[operations]]
include-path = "/v1/events"
max-stream-events = 1
request-timeout = 2
END
st=$PWD/$venv/bin/st
cd "$work"
"$st" run "$BIZRA_NODE/openapi.json" --seed 1 --max-time 60 "$@"
