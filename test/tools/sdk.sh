#!/usr/bin/env bash
# Checks and tests the SDKs and `bizra mcp` with the real frameworks. It installs them into bin/sdk and two folders node_modules.
# usage: test/tools/sdk.sh [python|main]     (PYTHON=python3.15 chooses the interpreter)
#   python  only the tests of sdk/python
#   main    those and the tests of sdk/typescript
set -euo pipefail
cd "$(dirname "$0")/../.."

python=${PYTHON:-python3}
if ! "$python" -c 'import ensurepip, sys; assert sys.version_info >= (3, 14)' 2>/dev/null; then
	echo "the SDKs' tests need Python 3.14 or newer, with venv" >&2
	exit 1
fi
venv=$PWD/bin/sdk/$("$python" -c 'import platform; print(platform.python_version())')
pins=(sdk/python/tests/requirements.txt test/sdk/requirements.txt test/sdk/constraints.txt)
wanted=$(echo "$venv" && cat "${pins[@]}") # a moved environment does not work
if [ "$wanted" != "$(cat "$venv/installed" 2>/dev/null)" ]; then
	echo "Installing the Python packages into $venv."
	"$python" -m venv --clear "$venv"
	"$venv/bin/pip" install --quiet --constraint "${pins[2]}" uv # installs the rest in seconds
	"$venv/bin/uv" pip install --quiet --python "$venv/bin/python" -r "${pins[0]}" -r "${pins[1]}" -c "${pins[2]}"
	echo "$wanted" >"$venv/installed"
fi
export PATH=$venv/bin:$PATH
"${GO:-go}" build -o bin/ ./test/newfederation

failed=
run() { # one failure does not hide the others
	echo "== $*"
	"$@" || failed+=$'\n  '"$*"
}
run test/sdk/workstation pytest -q sdk/python/tests
if [ "${1-}" != python ]; then
	scripts/packages.sh modules
	run test/sdk/workstation npm test --silent --prefix sdk/typescript # runs tsc first
fi
if [ $# -eq 0 ]; then
	run env -C sdk/python ruff check --config pyproject.toml . ../../examples ../../test/sdk ../../test/sdk/workstation ../../test/tools/{gguf_from_hub,attacks}.py
	run env -C sdk/python mypy --strict
	if ! cmp -s test/sdk/{package-lock.json,node_modules/.installed}; then # MCP clients and servers
		npm ci --prefix test/sdk --ignore-scripts --no-audit --no-fund --loglevel error
		cp test/sdk/{package-lock.json,node_modules/.installed}
	fi
	run test/sdk/workstation pytest -q test/sdk
fi
[ -z "$failed" ] || { echo "failed:$failed" >&2 && exit 1; }
