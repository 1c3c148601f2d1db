#!/usr/bin/env bash
# Copies the programs from bin/ to a folder on the PATH, or removes them there.
# usage: test/tools/install.sh install|install-lake|uninstall [FOLDER]
set -euo pipefail
cd "$(dirname "$0")/../.."
programs=(bizra bizra-sim bizra-hook bizra-guard)
case $1 in
install-lake) programs=(bizra-lake) ;;
uninstall) programs+=(bizra-lake) ;;
esac

on_path() { [[ :$PATH: == *":$1:"* || :$PATH: == *":$1/:"* ]]; }

# choose prints the first usual folder that is on the PATH and needs no other user's rights.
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
	echo "Removed the programs from $folder. If you ran \`bizra up\`, \`~/.bizra/bin/bizra down\` removes the guard."
	exit
fi

mkdir -p "$folder"
install -m 755 "${programs[@]/#/bin/}" "$folder"
echo "Installed in $folder: ${programs[*]}"
if ! [ "$(command -v "${programs[0]}")" -ef "$folder/${programs[0]}" ]; then
	echo "Your shell does not find them yet. Run this in each terminal, or add it to your shell's profile:"
	echo "  export PATH=\"$folder:\$PATH\""
fi
