#!/usr/bin/env bash
# Runs a benchmark. Called by `make bench WHAT=NAME`; `make help-all` prints the ## comments.
# usage: test/tools/bench.sh NAME [FLAG…]
set -euo pipefail
cd "$(dirname "$0")/../.."
GO=${GO:-go}
export BIZRA_E2E=1
name=${1:?usage: test/tools/bench.sh NAME [FLAG…]}
shift
mkdir -p bin

build() { make --no-print-directory build; }

# calls writes the workload to bin/calls.jsonl.
calls() { "$GO" run ./test/calls >bin/calls.jsonl; }

# region measures a region of processes.
region() {
	build
	calls
	"$GO" build -C test/bench -o ../../bin/bench .
	bin/bench --bizra bin/bizra --calls bin/calls.jsonl "$@"
}

case $name in
micro) ## Run the Go benchmarks; BENCH=Verify BENCH_PACKAGES=./pci selects a subset, and BENCH_BASE=FILE compares with an earlier bin/bench.txt
	# benchstat needs at least 6 repetitions.
	# shellcheck disable=SC2086 # BENCH_PACKAGES is a list
	"$GO" test -run '^$' -bench "${BENCH:-.}" -benchmem -count "${BENCH_COUNT:-6}" ${BENCH_PACKAGES:-./...} "$@" | tee bin/bench.txt
	if ! grep -q '^Benchmark' bin/bench.txt; then
		echo "bench: no benchmark matches ${BENCH:-.}" >&2
		exit 1
	fi
	echo
	if ! "$GO" tool -modfile=test/tools/go.mod benchstat ${BENCH_BASE:+"$BENCH_BASE"} bin/bench.txt; then
		echo "bench: benchstat could not be built here; the raw numbers are in bin/bench.txt" >&2
	fi
	;;
stages) ## Measure CPU time per stage of a transition, without networking or Raft; FLAGS=-h lists the flags
	calls
	"$GO" run ./test/stages --calls bin/calls.jsonl "$@"
	;;
etcd) ## Compare a region with an etcd cluster, both as real processes; FLAGS=-h lists the flags
	region --json bin/bench.json --plot bin/bench.svg "$@"
	;;
overload) ## Run four regions at twice their capacity for five minutes
	region --overload 5m "$@"
	;;
finality) ## Compare finality for four or ten regions and as many CometBFT validators, with clients in all regions and in one; FLAGS='--only 4x1' uses one voter per region
	region --finality --json bin/bench-finality.json "$@"
	;;
others) ## Compare a region with etcd and Tessera; FLAGS='--rounds 3' sets the number of rounds
	region --tessera --bound --json bin/bench-others.json "$@"
	;;
service) ## Measure how many calls the `bizra up` service handles and records; FLAGS='--programs DIR' measures other binaries
	build
	"$GO" run -C test/bench ./service --programs "$PWD/bin" "$@"
	;;
guard) ## Measure `bizra guard` latency and backlog at 200 calls per second for 30s; FLAGS='--guard 400' sets the rate
	build
	"$GO" run -C test/bench ./service --programs "$PWD/bin" --guard 200 --duration 30s "$@"
	;;
store) ## Measure index bytes per call for 8,000 varied calls, and copy the store to bin/recorded; FLAGS='--calls 50000' sets the count
	build
	rm -rf bin/recorded
	"$GO" run -C test/bench ./service --programs "$PWD/bin" --record "$PWD/bin/recorded" --sessions 40 --calls 8000 "$@"
	;;
gateway) ## Compare time to first token through the gateway, a plain proxy and LiteLLM (requires Python with venv)
	build
	version=1.108.22
	venv=$PWD/bin/litellm-$version
	if [ ! -x "$venv/bin/litellm" ]; then
		echo "Installing LiteLLM into $venv."
		"${PYTHON:-python3}" -m venv --clear "$venv"
		"$venv/bin/pip" install --quiet --constraint test/sdk/constraints.txt uv # installs the rest in seconds
		"$venv/bin/uv" pip install --quiet --python "$venv/bin/python" "litellm[proxy]==$version"
	fi
	"$GO" run -C test/bench ./service --programs "$PWD/bin" --gateway "$venv/bin/litellm" "$@"
	;;
answers) ## Find recorded provider responses that the gateway corrupts or miscounts (requires PyYAML); FLAGS='DIR…' specifies clones of pydantic/pydantic-ai and vercel/ai
	build
	"${PYTHON:-python3}" test/tools/answers.py bin/bizra "$@"
	;;
coding) ## Count interruptions, budget trips and breaker trips in agent transcripts from six public projects (clones 2 GB)
	build
	test/tools/coding.py bin/bizra bin/coding "$@"
	;;
memory) ## Measure memory search speed and recall; BIZRA_LOCOMO=FILE adds that dataset, and BIZRA_EMBED_URL=URL adds an embedding model
	"$GO" test -run '^$' -bench '^BenchmarkSearch$' -benchtime 200x ./storage/memoryindex "$@"
	"$GO" test -run '^$' -bench '^BenchmarkRecall$' -benchtime 1x -timeout 60m ./storage/memoryindex "$@"
	;;
recall) ## Compare memory search with plain cosine similarity, using all-MiniLM-L6-v2; BIZRA_LOCOMO=FILE adds that dataset (requires Python with venv)
	python3 -m venv bin/recall
	bin/recall/bin/pip install --quiet huggingface_hub numpy onnxruntime 'tokenizers<1'
	bin/recall/bin/python test/tools/embeddings.py bin/recall/vectors.db \
		"$GO" test -run '^$' -bench '^BenchmarkRecall$' -benchtime 1x -timeout 60m ./storage/memoryindex "$@"
	;;
think) ## Measure convergence and accuracy of the Python SDK's `think` with a small real model (same requirements as check-inference)
	build
	. test/tools/inference.sh
	model 135M 8
	python3 -m venv "$cache/venv"
	"$cache/venv/bin/pip" install --quiet --constraint test/sdk/constraints.txt blake3 httpx pynacl
	PYTHONPATH=sdk/python/src test/sdk/workstation "$cache/venv/bin/python" test/sdk/bench_think.py "$BIZRA_MODELS/135M-q8.gguf"
	;;
lake) ## Measure export, verification, size, DuckDB and Spark with a million entries (same requirements as check-lake, plus 5 GB); FLAGS='--entries 20000' uses fewer
	make --no-print-directory build-lake
	[[ $* == *-engines=false* ]] || . test/tools/lake.sh
	"$GO" build -C test/bench -o ../../bin/lake-bench ./lake
	bin/lake-bench "$@"
	;;
injections) ## Measure detection of recorded prompt injections and false positives on clean runs (requires PyYAML); FLAGS='DIR [SUITE…]' specifies AgentDojo or AgentDyn runs
	build
	"${PYTHON:-python3}" test/tools/injections.py bin/bizra "$@"
	;;
idle) ## Measure memory, wakeups and traffic of idle voters; traffic includes everything on loopback
	region --etcd=false --only none "$@"
	;;
growth) ## Measure memory, snapshots, disk and restart time as a region grows to a million proofs; GROWTH=200000 uses fewer
	BIZRA_OPERATIONS=${GROWTH:-1000000} "$GO" test -run '^$' -bench '^BenchmarkGrowth$' -benchtime 1x -timeout 60m ./test/e2e "$@"
	;;
size) ## Measure every job at 30,000 and 300,000 calls beside its floor (30 minutes; requires Linux and zstd); CALLS=50000 uses fewer, BIZRA_JOBS=REGEX selects jobs, and BIZRA_SHAPE=federated,pruned,world varies the region
	BIZRA_OPERATIONS=${CALLS:-300000} "$GO" test -run '^$' -bench '^BenchmarkSize' -benchtime 1x -timeout 3h ./test/e2e "$@"
	;;
retention) ## Measure disk, memory, startup and a new read replica's time to ready for four regions over five retention periods; plots bin/retention.svg (linux/amd64)
	mkdir -p bin
	BIZRA_PLOT=$PWD/bin/retention.svg "$GO" test -run '^$' -bench '^BenchmarkRetention$' -benchtime 1x -timeout 60m ./test/e2e "$@"
	;;
patterns) ## Measure each step of pattern mining; FLAGS='DIR [SUITE…]', as for injections, also counts the attacks that patterns catch
	"$GO" test -run '^TestWork$' -v ./governance/ntu
	if [ $# -gt 0 ]; then
		"${PYTHON:-python3}" -B test/tools/spread.py "$@" | "$GO" run ./test/spread
	fi
	;;
sim) ## Simulate 10,000 or more nodes and check the results against their limits (50 minutes, 16 GiB); FLAGS='--only world' runs one
	build
	bin/bizra-sim benchmarks "$@"
	;;
validation) ## Compare four real regions under delays and leader failures with the same scenario in the simulator (requires Linux and ip)
	build
	"$GO" test -c -tags drills -o bin/drills.test ./test/e2e
	cd test/e2e
	PATH=$PATH:/usr/sbin BIZRA_LAB=1 unshare --user --map-root-user --net --uts \
		../../bin/drills.test -programs "$OLDPWD/bin" -test.run '^$' -test.bench '^BenchmarkValidation$' -test.benchtime 1x "$@"
	;;
*)
	echo "unknown benchmark $name; run \`make help-all\` for a list" >&2
	exit 2
	;;
esac
