#!/usr/bin/env bash
# Provides DuckDB, Spark, a REST catalog and SeaweedFS for check.sh and bench.sh, which source it. It installs them into bin/lake, and again
# only when a pin changes. It needs Python with venv, Java 25, Maven 3.10, and either SeaweedFS on the PATH or micromamba or conda.
cache=$PWD/bin/lake
mkdir -p "$cache"
export BIZRA_JARS=$cache/jars PATH=$PWD/bin:$cache/venv/bin:$PATH:$cache/seaweedfs/bin

for program in python3 javac mvn; do
	command -v $program >/dev/null || { echo "$program is missing" >&2; exit 1; }
done

pins=$(echo "$cache" && cat test/lake/requirements.txt) # a moved environment does not work
if [ "$pins" != "$(cat "$cache/venv/installed" 2>/dev/null)" ]; then
	echo "Installing DuckDB and Spark into $cache/venv."
	rm -rf "$cache/venv" && hash -r
	python3 -m venv "$cache/venv"
	"$cache/venv/bin/pip" install --quiet --no-compile -r test/lake/requirements.txt
	echo "$pins" >"$cache/venv/installed"
fi

if ! cmp -s test/lake/pom.xml "$BIZRA_JARS/installed"; then
	echo "Installing Iceberg's Java libraries into $BIZRA_JARS."
	rm -rf "$BIZRA_JARS"
	mvn --quiet --batch-mode --file test/lake/pom.xml dependency:copy-dependencies -DoutputDirectory="$BIZRA_JARS"
	cp test/lake/pom.xml "$BIZRA_JARS/installed"
fi

if ! command -v weed >/dev/null; then
	installer=$(command -v micromamba || command -v conda) || { echo "put SeaweedFS's weed on the PATH, or install micromamba" >&2; exit 1; }
	"$installer" create --yes --quiet --prefix "$cache/seaweedfs" --override-channels --channel conda-forge seaweedfs=4.18
fi
