#!/usr/bin/env bash
# Runs a check that is slow or requires external tools. Called by `make check-NAME`; `make help-all` prints the ## comments.
# usage: test/tools/check.sh NAME [FLAG…]
set -euo pipefail
cd "$(dirname "$0")/../.."
export GO=${GO:-go}
export BIZRA_E2E=1
name=${1:?usage: test/tools/check.sh NAME [FLAG…]}
shift
timeout=${TEST_TIMEOUT:-60m}
read -ra test_flags <<<"${TEST_FLAGS:-}"
mkdir -p bin

build() { make --no-print-directory build; }

# each COMMAND WORD… runs a command once for each word, and fails at the end if one of the runs did.
each() {
	local command=$1 failed=
	for word in "${@:2}"; do
		echo "== $word"
		"$command" "$word" || failed+=" $word"
	done
	[ -z "$failed" ] || { echo "failed:$failed" >&2; return 1; }
}

# exactly 'NAME…' ARGUMENT… runs the tests with these names. Unlike `go test -run`, it fails if one does not exist or skips.
exactly() {
	local names test log=bin/check-$name.log
	read -ra names <<<"$1"
	if ! "$GO" test -vet off -count=1 -v -timeout "$timeout" -run "^($(IFS='|' && echo "${names[*]}"))\$" "${@:2}" >"$log"; then
		cat "$log"
		return 1
	fi

	for test in "${names[@]}"; do
		grep "^--- PASS: $test " "$log" || { echo "$test did not run: update its name in $0" >&2; return 1; }
	done
}

# GOMAXPROCS=1 avoids a crash of the detector when two goroutines read an expired timer in a synctest bubble (golang/go#78156).
# The detector still finds races, because it checks the happens-before order.
# With the tag, Pebble uses zstd in Go, as our programs do. Compiling the C library would take long.
# Tests give bbolt damaged files, on which the pointer checks that -race implies would abort the process.
race() {
	CGO_ENABLED=1 GOMAXPROCS=1 "$GO" test -toolexec 'env GOGC=off GOMEMLIMIT=1GiB' -vet off -p "$(getconf _NPROCESSORS_ONLN)" \
		-race -gcflags 'go.etcd.io/bbolt/...=-d=checkptr=0' -tags pebblegozstd -timeout "$timeout" "${test_flags[@]}" "$@"
}

case $name in
main-e2e) ## Run the main end-to-end tests: the demo, the README, `bizra up`, the Go examples, crashes and durability (requires strace)
	exactly 'TestDemo TestReadme TestUp TestGoExamples TestCrash_LeaderUnderLoad TestCrash_AllVoters TestDurability' \
		./test/e2e ./test/faults
	;;
main-sdk) ## Run the tests of the Python and TypeScript SDKs, without linters, packaging and MCP (requires Python with venv, and npm)
	build
	test/tools/sdk.sh main
	;;
race-core) ## Run the quick Raft, attachment store and shared outcome tests with the race detector (requires a C compiler)
	# These tests mostly work through files or long stretches of virtual time, which is slow here. check-race runs them.
	slow='SurvivesCrash|Recovery|RaftLog|OpenLog|TornTail|Stream_RoundTrip|WithOneSnapshot'
	slow+='|NeededDuringSnapshot|FailsOverQuickly|LogsOutageRarely'
	BIZRA_E2E=0 race -skip "$slow" ./consensus/{region,attachmentstore} ./protocol/outcome
	;;
timed) ## Run all test tiers one package at a time, enforcing wall-clock limits (requires an idle machine)
	build
	BIZRA_NIGHTLY=1 BIZRA_TIME_LIMITS=1 "$GO" test -vet off -p 1 -timeout "$timeout" "${test_flags[@]}" ./...
	;;
modules) ## Test the other modules, which compile Iceberg, etcd, CometBFT, Prometheus and more
	"$GO" test -C storage/lake -vet off -timeout "$timeout" "${test_flags[@]}" ./...
	"$GO" test -C test/bench -vet off -timeout "$timeout" "${test_flags[@]}" ./...
	"$GO" test -C deploy/monitoring -vet off "${test_flags[@]}" ./...
	"$GO" test -C test/e2e/services -vet off "${test_flags[@]}" ./...
	;;
race) ## Test the concurrent packages with the race detector (requires a C compiler); FLAGS=./p2p selects packages
	[ $# -gt 0 ] || set -- ./p2p/... ./consensus/{region,voters,submit,follow,readreplica,readindex,attester} ./gossip/... \
		./node ./node/{anchor,api,integration} ./sdk/go/{client,connect} ./cmd/bizra/internal/service \
		./agent/{govern,approval,record,outbox,store,hook/relay,sidecar,mcp,gateway,pool,integration} ./storage/memoryindex \
		./fsm/... ./protocol/outcome ./consensus/attachmentstore ./node/retention ./test/faults
	# With the detector, analyzing the first test's 20 MiB result takes about as long as record.Timeout allows.
	# The detector also causes allocations, because sync.Pool then drops items at random.
	race -skip '^(TestProxy_PassesAndRecordsLargeMessages|TestTransitionAllocations)$' "$@"
	;;
fuzz) ## Run each fuzz target for 20s; FUZZTIME=2m runs longer, FLAGS=guard selects a directory
	test/tools/fuzz.sh "${FUZZTIME:-20s}" "$@"
	;;
fuzz-five) ## Run five fuzz targets for 10s each, rotating with each commit; FUZZ_TURN=7 repeats a rotation
	FUZZ_TURN=${FUZZ_TURN:-$(git rev-list --count HEAD || date +%-j)} test/tools/fuzz.sh "${FUZZTIME:-10s}"
	;;
cover) ## Run all tests, print per-package coverage, and fail if the total is below 90%
	test/tools/cover.sh "${COVER_MIN:-90}" "$timeout"
	;;
gates) ## Check on a real node that 99% of ordinary calls pass FATE, each gate blocks its abuse case, the Gini coefficient is at most 0.35 once every holder has claimed its floor, and the arithmetic of FATE takes under 50 ns (requires jq and curl)
	build
	test/tools/gates.sh
	;;
payments) ## Pay 1,000 refunds once each while containers are killed, the model retries, the policy changes and a region rotates its keys (requires Python with venv); FLAGS='--count 40' pays fewer
	build
	python3 -m venv bin/payments
	grep -E '^(blake3|httpx|langchain|langgraph|pynacl)' sdk/python/tests/requirements.txt >bin/payments/requirements.txt
	bin/payments/bin/pip install --quiet --requirement bin/payments/requirements.txt --constraint test/sdk/constraints.txt
	PATH=$PWD/bin:$PATH bin/payments/bin/python -B test/sdk/check_payments.py "$@"
	;;
mcp) ## Run the official MCP conformance suite with and without `bizra mcp`, and test OAuth login through a bridge (requires npm and Python)
	build
	"$GO" build -o bin/mcp/ github.com/modelcontextprotocol/go-sdk/conformance/everything-server
	npm ci --prefix test/mcp --ignore-scripts --no-audit --no-fund --loglevel error
	PATH=$PWD/bin/mcp:$PATH test/sdk/workstation sh -c 'sign-approval --run bizra constitution apply test/mcp/policy.yaml --yes >/dev/null && exec "$@"' sh \
		node --test --test-concurrency=1 --test-reporter=spec "$@" test/mcp/*.test.mjs
	;;
vuln) ## Scan the release binaries for known vulnerabilities; the images contain no other code. GOVULNDB=URL selects the database
	# govulncheck needs the symbol table, which a release omits. These builds differ from a release only in that.
	rm -rf bin/vuln
	"$GO" build -trimpath -ldflags -w -o bin/vuln/ ./cmd/...
	"$GO" build -C storage/lake -trimpath -ldflags -w -o "$PWD/bin/vuln/" ./cmd/bizra-lake
	scan() { "$GO" tool -modfile=test/tools/go.mod govulncheck -mode binary ${GOVULNDB:+-db "$GOVULNDB"} "$1"; }
	each scan bin/vuln/*
	;;
model) ## Model-check attestation and gossip (requires spin and a C compiler); FLAGS=two-byzantine runs one case
	test/tools/model.sh "$@"
	;;
inference) ## Audit a real model's responses: honest providers pass; 4-bit weights, a substituted model and edits are detected (requires llama.cpp or micromamba, and Python)
	. test/tools/inference.sh
	model 135M 8
	model 135M 4
	model 360M 8
	"$GO" test -tags inference -vet off -count=1 -timeout 60m -v -run '^TestRealModel$' ./agent/pool/receipt "$@"
	;;
lake) ## Run the lake guide with DuckDB and Spark, on S3 and with a REST catalog (requires Python, Java, Maven, and SeaweedFS or micromamba)
	make --no-print-directory build-lake
	. test/tools/lake.sh
	ruff check --no-cache --config sdk/python/pyproject.toml test/lake
	mypy --strict --cache-dir "$cache/mypy" test/lake
	# pytest runs this command once it has started SeaweedFS.
	go_tests=$(printf '%q ' "$GO" test -C storage/lake -tags s3 -vet off -count=1 -run '^TestS3' ./table)
	BIZRA_S3_TESTS=$go_tests PYTHONDONTWRITEBYTECODE=1 pytest -q -p no:cacheprovider test/lake "$@"
	;;
archive) ## Prune a node whose archive is on S3, and verify its bundles in Go, Python and TypeScript (requires FUSE, Node, Python and micromamba)
	test/tools/archive.sh "$GO" test -tags s3 -vet off -count=1 -run '^TestArchiveOnS3$' ./storage/integration "$@"
	;;
processors) ## Check that amd64 v1, amd64 v3 and arm64 produce identical results from a log (requires qemu-user)
	test/tools/processors.sh
	;;
faults) ## Inject errors or crashes at 150 file system calls and check for data loss (requires strace); FLAGS='-sample 20' runs fewer
	"$GO" test -count=1 -timeout 60m -tags faults -v -run '^TestFaults$' ./test/faults -sample 150 "$@"
	;;
soak) ## Run the long linearizability and disk fault tests; takes one to two hours (requires strace)
	BIZRA_OPERATIONS=200000 "$GO" test -count=1 -timeout 60m -v -run '^TestLinearizable$' ./consensus/region
	"$GO" test -count=1 -timeout 180m -tags faults -v -run '^TestFaults$' ./test/faults
	;;
sim) ## Run all simulator scenarios at full size; takes hours, or minutes with FLAGS=--small
	build
	flags=("$@")
	scenario() { bin/bizra-sim --scenario "$(basename "$1" .yaml)" --html= "${flags[@]}"; }
	each scenario sim/scenarios/*.yaml
	;;
twins) ## Run 2,000 newly generated Byzantine attacks; takes about one CPU-hour; FLAGS='--seed 1 --runs 100' selects others
	build
	bin/bizra-sim --scenario twins --seed "$(date +%s)" --runs 2000 "$@"
	;;
mutation) ## Disable 200 random checks that enforce the guarantees, one at a time, and fail if a mutant survives; resumable; FLAGS='-skip 200 -count 50' samples others
	"$GO" run ./test/mutants/random "$@"
	;;
repeatable) ## Run five random plans twice with bizra-sim-repeatable and compare all network writes; FLAGS='7 8' sets the seeds
	make --no-print-directory build-repeatable
	[ $# -gt 0 ] || set -- 1 2 3 4 5
	mkdir -p bin/traces
	trace() { bin/bizra-sim-repeatable --swarm --seed "$1" --html= --trace "$2" >"$2.report"; }
	compare() {
		local first=bin/traces/$1.first second=bin/traces/$1.second
		trace "$1" "$first" || return
		trace "$1" "$second" || return
		[ -s "$first" ] && cmp "$first" "$second" && echo "both runs made the same $(wc -l <"$first") writes"
	}
	each compare "$@"
	;;
upgrade) ## Upgrade a region under load from an earlier commit, then roll back; UPGRADE_FROM=COMMIT sets the commit
	rm -rf bin/old && mkdir bin/old
	git archive "${UPGRADE_FROM:?run make check-upgrade}" | tar -x -C bin/old
	"$GO" build -C bin/old -ldflags "-s -w -X main.version=$UPGRADE_FROM" -o ../bizra-old ./cmd/bizra
	rm -rf bin/old
	BIZRA_OLD=$PWD/bin/bizra-old "$GO" test -count=1 -v -tags upgrade -run '^TestUpgrade_(UnderLoad|ToPolicyVersion2|WaitsForEveryRegion)$' ./test/e2e
	;;
drills) ## Test regions on isolated networks with slow links and disks, NAT, partitions, clock skew, IPv6 and no DNS (requires ip, iptables and strace); FLAGS=Faults/NAT runs a subset
	"$GO" test -c -tags drills -o bin/drills.test ./test/e2e
	cd test/e2e
	PATH=$PATH:/usr/sbin BIZRA_LAB=1 unshare --user --map-root-user --net --uts --mount sh -c 'mount -t tmpfs none /run && ip link set lo up && exec "$@"' sh \
		../../bin/drills.test -test.v -test.timeout 1h -test.run "^TestDrill_${1:-}"
	;;
systemd) ## Run the `bizra up` service under a private systemd instance (requires systemd and dbus-daemon, plus root in a container)
	"$GO" test -count=1 -tags systemd -run '^TestSystemd$' ./internal/autostart
	;;
hsm) ## Sign checkpoints, a federation document and voter changes with keys in a SoftHSM token (requires softhsm2 and opensc)
	agent=$(test/tools/openssh.sh)
	BIZRA_SSH_AGENT=$agent "$GO" test -count=1 -v -tags hsm -run '^TestHSM_SignsWithTokenKeys$' ./test/e2e
	;;
browser) ## Test the web UI in a browser: filter, step through a session, approve a call, find a denial, join a node, kill a leader (requires chromium and npm)
	test/tools/browser.sh
	exactly 'TestPages_Inbox TestPages_Outage TestPages_Orphan TestPages_Workstation TestPages_Approver TestPages_Dev TestPages_Newcomer TestPages_Federation TestPages_Simulator' -tags browser ./test/e2e
	"$GO" test -C test/e2e/services -vet off -count=1 -tags browser -run '^TestOIDCLogin_InBrowserBehindTLS$' .
	;;
screenshots) ## Regenerate the web UI screenshots in docs/images (requires chromium and npm)
	test/tools/browser.sh
	BIZRA_SCREENSHOTS=$PWD/docs/images "$GO" test -count=1 -tags browser -timeout "$timeout" -p 1 -run '^(TestScreenshots|TestPages_Dev|TestPages_Approver)$' ./node/ui ./test/e2e
	;;
monitoring) ## Test the alerts and dashboards against a real Prometheus while stopping voters and regions (requires prometheus)
	promtool test rules deploy/monitoring/alerts_test.yaml
	"$GO" test -count=1 -tags monitoring -run '^TestMonitoring$' ./test/e2e
	;;
openapi) ## Fuzz a node's API for a minute and validate the responses against openapi.json (requires Python); FLAGS='--seed 2' sets the seed
	build
	test/tools/openapi.sh "$@"
	;;
agent-clis) ## Test six real agent CLIs with a hook that denies, crashes, is missing or hangs (requires npm and root); FLAGS='--only codex' selects one
	test/tools/agent-clis.sh "$@"
	;;
chart) ## Render the Helm chart, validate it against the Kubernetes types, and load compose.yaml
	"$GO" test -C deploy/helm/check ./...
	;;
kubernetes) ## Run the Kubernetes guide, the simulator's Job, the images and Compose with real pods (requires root; with CLUSTER=kind, docker)
	case ${CLUSTER:-sandbox} in
	sandbox)
		make --no-print-directory build-lake
		test/kubernetes/sandbox.sh check "$@"
		;;
	kind)
		make --no-print-directory build image BUILD_IMAGE='docker build'
		test/kubernetes/kind.sh "$@"
		;;
	*) echo "CLUSTER must be sandbox or kind; for another cluster, run test/kubernetes/check.sh" >&2 && exit 2 ;;
	esac
	;;
quota) ## Turn licenses into resource quotas with a real region and Kubernetes API server (requires ip, openssl, curl, jq, and micromamba or the Kubernetes servers)
	build
	test/kubernetes/quota.sh
	;;
release) ## Build a release for this machine, install each artifact on a clean Debian system, and test it as an unprivileged user (requires root, debootstrap, systemd-nspawn, buildah, micromamba, pip and npm); FLAGS='deb wheel' runs a subset
	make --no-print-directory release image PLATFORMS="linux/$("$GO" env GOARCH)"
	test/release/check.sh "$@"
	;;
macos) ## Vet all modules and their tests for macOS without running them; FLAGS=. selects one module
	[ $# -gt 0 ] || set -- . storage/lake test/bench test/e2e/services deploy/monitoring deploy/helm/check
	vet() { GOOS=darwin GOARCH=arm64 "$GO" vet -C "$1" -trimpath ./...; }
	each vet "$@"
	;;
*)
	echo "unknown check $name; run \`make help-all\` for a list" >&2
	exit 2
	;;
esac
