#!/usr/bin/env bash
# Writes the licenses and notices of everything that some programs contain into one file. It compiles none of them.
# It fails if go-licenses finds a license that is unknown or forbidden.
# usage: scripts/licenses/notices.sh FILE DIRECTORY…     (each DIRECTORY has a main package, such as cmd/bizra)
# PLATFORMS='linux/amd64 darwin/arm64' covers several platforms. The default is that of GOOS and GOARCH.
set -euo pipefail
cd "$(dirname "$0")/../.."
go=${GO:-go}
out=$1
shift

# go-licenses runs the go on the PATH, and recognizes the standard library by GOROOT.
GOROOT=$("$go" env GOROOT)
export GOROOT PATH=$GOROOT/bin:$PATH CGO_ENABLED=0 LC_ALL=C
platforms=${PLATFORMS:-$(go env GOOS)/$(go env GOARCH)}
tool=$(GOOS='' GOARCH='' go -C scripts/licenses tool -n go-licenses)

ours=github.com/bizra/bizra
# go-licenses cannot classify the license files of these modules. A model read them; no person has.
# They are added below.
reviewed=(
	github.com/apache/thrift          # Apache-2.0; the other terms are for other languages
	github.com/jackpal/go-nat-pmp     # Apache-2.0
	github.com/multiformats/go-base36 # Apache-2.0 or MIT
)
legal=(-type f '(' -iname '*licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' -o -name PATENTS ')'
	! -name '*.go' ! -name '.*')

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/texts"

# add NAME DIRECTORY collects the legal files at the top of a directory.
add() {
	mkdir -p "$work/texts/$1"
	find "$2/" -maxdepth 1 "${legal[@]}" -exec cp -f {} "$work/texts/$1" ';'
}

# collect DIRECTORY runs go-licenses on a program, and records its packages and modules.
collect() (
	cd "$1"
	go list -deps . >>"$work/packages"
	go list -deps -f '{{with .Module}}{{.Path}} {{.Version}} {{.Dir}}{{end}}' . >>"$work/modules"

	# It warns about each assembly file, so its log is shown only after a failure.
	if ! "$tool" save . --force --save_path "$work/saved" --ignore $ours "${reviewed[@]/#/--ignore=}" 2>"$work/log"; then
		cat "$work/log" >&2
		exit 1
	fi

	# A program without dependencies leaves no directory.
	[ ! -d "$work/saved" ] || cp -Rf "$work/saved/." "$work/texts"
)

for platform in $platforms; do
	for program; do
		GOOS=${platform%/*} GOARCH=${platform#*/} collect "$program"
	done
done

# go-licenses saves one license for each library, but some modules have more, such as LICENSE-3RD-PARTY.md.
sort -u "$work/modules" | sed "\\,^${ours}[ /],d" >"$work/dependencies"
while read -r module _ directory; do
	add "$module" "$directory"
done <"$work/dependencies"

# go-licenses skips the standard library. Some distributions remove the license from GOROOT, but golang.org/x/sys
# has the same one.
if [ -f "$GOROOT/LICENSE" ]; then
	add go "$GOROOT"
else
	add go "$(go list -m -f '{{.Dir}}' golang.org/x/sys)"
fi

# Nor does it see the files of others that our packages embed.
if grep -qx $ours/node/ui "$work/packages"; then
	mkdir "$work/texts/@noble"
	sed -n '/^\*\//q; /^@noble/,$p' node/ui/static/verifier.js >"$work/texts/@noble/LICENSE"
fi

mkdir -p "$(dirname "$out")"
(
	echo "Third-party licenses and notices for: ${*##*/}"
	echo
	echo "Each program contains Go's standard library and some or all of these modules, unmodified."
	echo "To get the source code of a module, run: go mod download -json MODULE@VERSION"
	echo
	awk '{print $1 "@" $2}' "$work/dependencies"
	echo
	echo "The container images also contain Mozilla's CA certificates, under the Mozilla Public License 2.0"
	echo "(https://mozilla.org/MPL/2.0/). Their source is at https://wiki.mozilla.org/CA/Included_Certificates."

	# Equal texts are printed once, below all of their names.
	cd "$work/texts"
	find . "${legal[@]}" | sort | awk '
		{
			text = ""
			while ((getline line <$0) > 0) text = text line "\n"
			close($0)
			if (!(text in names)) texts[++count] = text
			names[text] = names[text] "==> " substr($0, 3) "\n"
		}
		END { for (i = 1; i <= count; i++) printf "\n\n%s\n%s", names[texts[i]], texts[i] }'
) >"$work/notices"
install -m 644 "$work/notices" "$out"
