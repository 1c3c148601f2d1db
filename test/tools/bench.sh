#!/usr/bin/env bash
# Runs one kind of benchmark. `make bench WHAT=NAME` calls it, and `make help` prints the lines with ##.
# usage: test/tools/bench.sh NAME [FLAG…]
set -euo pipefail
cd "$(dirname "$0")/../.."
GO=${GO:-go}
export BIZRA_E2E=1
name=${1:?usage: test/tools/bench.sh NAME [FLAG…]}
shift
mkdir -p bin

build() { make --no-print-directory build; }

# region measures a region of processes.
region() {
	build
	"$GO" build -C test/bench -o ../../bin/bench .
	bin/bench --bizra bin/bizra "$@"
}

case $name in
micro) ## The benchmarks of the packages; BENCH=Verify BENCH_PACKAGES=./pci selects some, and BENCH_BASE=FILE compares with an earlier bin/bench.txt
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
stages) ## The CPU time of each stage of a transition, without a network and Raft; FLAGS=-h lists what can be set
	"$GO" run ./test/stages "$@"
	;;
etcd) ## A region of processes beside an etcd of processes; FLAGS=-h lists what can be set
	region --json bin/bench.json --plot bin/bench.svg "$@"
	;;
overload) ## Four regions under twice the load that they can take, for five minutes
	region --overload 5m "$@"
	;;
finality) ## Four regions beside four CometBFT validators, until the certificate or block; FLAGS='--only 4x1' for one voter per region
	region --finality --json bin/bench-finality.json "$@"
	;;
others) ## A region beside etcd and Tessera; FLAGS='--rounds 3'
	region --tessera --bound --json bin/bench-others.json "$@"
	;;
service) ## The calls that the service of `bizra up` answers and records; FLAGS='--programs FOLDER' measures other programs
	build
	"$GO" run -C test/bench ./service --programs "$PWD/bin" "$@"
	;;
guard) ## The wait for `bizra guard`, and its backlog at 200 calls a second for 30 s; FLAGS='--guard 400' sets another rate
	build
	"$GO" run -C test/bench ./service --programs "$PWD/bin" --guard 200 --duration 30s "$@"
	;;
store) ## The bytes of a call in the index, and a copy of the store in bin/recorded, for 8,000 varied calls; FLAGS='--calls 50000' for more
	build
	rm -rf bin/recorded
	"$GO" run -C test/bench ./service --programs "$PWD/bin" --record "$PWD/bin/recorded" --sessions 40 --calls 8000 "$@"
	;;
gateway) ## The wait for a model's first token through the gateway, beside a plain proxy and LiteLLM (needs Python with venv)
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
answers) ## Recorded answers of providers that the gateway breaks or miscounts (needs PyYAML); FLAGS='FOLDER…' names clones of pydantic/pydantic-ai and vercel/ai
	build
	"${PYTHON:-python3}" test/tools/answers.py bin/bizra "$@"
	;;
coding) ## Interruptions, budget trips and breaker trips in the agent transcripts of six public projects (clones them; 2 GB)
	build
	test/tools/coding.py bin/bizra bin/coding "$@"
	;;
memory) ## Speed and recall of the index of memories; BIZRA_LOCOMO=FILE adds that data set, and BIZRA_EMBED_URL=URL a model
	"$GO" test -run '^$' -bench '^BenchmarkSearch$' -benchtime 200x ./storage/memoryindex "$@"
	"$GO" test -run '^$' -bench '^BenchmarkRecall$' -benchtime 1x -timeout 60m ./storage/memoryindex "$@"
	;;
think) ## How often the Python SDK's `think` converges with a real small model, and how often it is then right (needs what check-inference needs)
	build
	. test/tools/inference.sh
	model 135M 8
	python3 -m venv "$cache/venv"
	"$cache/venv/bin/pip" install --quiet --constraint test/sdk/constraints.txt blake3 httpx pynacl
	PYTHONPATH=sdk/python/src test/sdk/laptop "$cache/venv/bin/python" test/sdk/bench_think.py "$BIZRA_MODELS/135M-q8.gguf"
	;;
lake) ## Export, verify, size, DuckDB and Spark with a million entries (needs what check-lake needs, and 5 GB); FLAGS='--entries 20000' for fewer
	make --no-print-directory build-lake
	[[ $* == *-engines=false* ]] || . test/tools/lake.sh
	"$GO" build -C test/bench -o ../../bin/lake-bench ./lake
	bin/lake-bench "$@"
	;;
injections) ## Recorded prompt injections that are held, and clean runs that are asked (needs PyYAML); FLAGS='FOLDER [SUITE…]' names runs of AgentDojo or AgentDyn
	build
	"${PYTHON:-python3}" test/tools/injections.py bin/bizra "$@"
	;;
idle) ## Memory, wakeups and traffic of voters that do nothing; the traffic is that of all loopback
	region --etcd=false --only none "$@"
	;;
growth) ## Memory, snapshots, disk and restart while a region grows to a million proofs; GROWTH=200000 for fewer
	BIZRA_OPERATIONS=${GROWTH:-1000000} "$GO" test -run '^$' -bench '^BenchmarkGrowth$' -benchtime 1x -timeout 60m ./test/e2e "$@"
	;;
retention) ## Disk, memory, start and a new member's time to ready, for four regions in five retention periods; plots bin/retention.svg (linux/amd64)
	mkdir -p bin
	BIZRA_PLOT=$PWD/bin/retention.svg "$GO" test -run '^$' -bench '^BenchmarkRetention$' -benchtime 1x -timeout 60m ./test/e2e "$@"
	;;
patterns) ## The steps of the search for repeats; FLAGS='FOLDER [SUITE…]', as for injections, adds how many attacks patterns hold
	"$GO" test -run '^TestWork$' -v ./governance/ntu
	if [ $# -gt 0 ]; then
		"${PYTHON:-python3}" -B test/tools/spread.py "$@" | "$GO" run ./test/spread
	fi
	;;
sim) ## Simulations of 10,000 nodes and more, compared with their limits (50 minutes, 16 GiB); FLAGS='--only world' for one
	build
	bin/bizra-sim benchmarks "$@"
	;;
validation) ## Four regions of processes with delays and killed leaders, beside the same scenario in the simulator (needs Linux and ip)
	build
	"$GO" test -c -tags drills -o bin/drills.test ./test/e2e
	cd test/e2e
	PATH=$PATH:/usr/sbin BIZRA_LAB=1 unshare --user --map-root-user --net --uts \
		../../bin/drills.test -programs "$OLDPWD/bin" -test.run '^$' -test.bench '^BenchmarkValidation$' -test.benchtime 1x "$@"
	;;
*)
	echo "there is no benchmark named $name; \`make help\` lists them" >&2
	exit 2
	;;
esac
