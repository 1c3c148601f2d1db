#!/usr/bin/env bash
# Copies the binaries from bin/ to a directory on the PATH, or removes them.
# usage: scripts/install.sh install|install-lake|uninstall [DIR]
set -euo pipefail
cd "$(dirname "$0")/.."
programs=(bizra bizra-sim bizra-hook bizra-guard)
case $1 in
install-lake) programs=(bizra-lake) ;;
uninstall) programs+=(bizra-lake) ;;
esac

on_path() { [[ :$PATH: == *":$1:"* || :$PATH: == *":$1/:"* ]]; }

# choose prints the first standard directory that is on the PATH and writable by the current user.
choose() {
	for folder in "$HOME/.local/bin" "$HOME/bin" "${GOBIN:-$HOME/go/bin}" /usr/local/bin; do
		if on_path "$folder" && [[ -w $folder || ! -e $folder && $folder == "$HOME"/* ]]; then
			echo "$folder"
			return
		fi
	done
	echo "$HOME/.local/bin"
}

folder=${2:-$(choose)}
if [ "$1" = uninstall ]; then
	rm -f "${programs[@]/#/$folder/}"
	echo "Removed the binaries from $folder. If you ran \`bizra up\`, run \`~/.bizra/bin/bizra down\` to remove the guard."
	exit
fi

mkdir -p "$folder"
install -m 755 "${programs[@]/#/bin/}" "$folder"
echo "Installed in $folder: ${programs[*]}"
if ! [ "$(command -v "${programs[0]}")" -ef "$folder/${programs[0]}" ]; then
	echo "Your shell can't find these binaries yet. Run this in each terminal, or add it to your shell profile:"
	echo "  export PATH=\"$folder:\$PATH\""
fi
