#!/usr/bin/env bash
# Installs the packages for the browser tests into bin/browser.
set -euo pipefail
cd "$(dirname "$0")/../.."

if ! command -v npm >/dev/null || ! command -v chromium >/dev/null && ! command -v google-chrome >/dev/null; then
	echo "the browser tests need chromium (or google-chrome), and Node.js 26 with npm" >&2
	exit 1
fi
mkdir -p bin/browser
if ! cmp -s test/e2e/browser/package-lock.json bin/browser/package-lock.json || [ ! -d bin/browser/node_modules ]; then
	cp test/e2e/browser/package*.json bin/browser/
	npm ci --prefix bin/browser --ignore-scripts --no-audit --no-fund --loglevel error
fi
cp test/e2e/browser/pages.js bin/browser/
