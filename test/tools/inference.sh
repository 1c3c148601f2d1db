#!/usr/bin/env bash
# Provides real models for check.sh and bench.sh, which source this file and call `model`. It needs llama.cpp on the PATH, or micromamba or conda to install it into bin/inference.
# The models come from the model hub, unless the folder $BIZRA_MODELS has 135M-q8.gguf, 135M-q4.gguf and 360M-q8.gguf.
cache=$PWD/bin/inference
mkdir -p "${BIZRA_MODELS:=$cache}" "$cache"
BIZRA_MODELS=$(cd "$BIZRA_MODELS" && pwd)
export BIZRA_MODELS PATH=$PATH:$cache/llama/bin

if ! command -v llama-server >/dev/null; then
	installer=$(command -v micromamba || command -v conda) ||
		{ echo "put llama.cpp's llama-server and llama-quantize on the PATH, or install micromamba" >&2; exit 1; }
	"$installer" create --yes --quiet --prefix "$cache/llama" --override-channels --channel conda-forge 'llama.cpp=9222=cpu*'
fi

model() { # model SIZE BITS
	local file=$BIZRA_MODELS/$1-q$2.gguf
	[ ! -f "$file" ] || return 0
	echo "Making $file."
	python3 -m venv "$cache/venv"
	"$cache/venv/bin/pip" install --quiet gguf==0.19.0 huggingface_hub
	HF_HUB_CACHE=$cache/hub "$cache/venv/bin/python" test/tools/gguf_from_hub.py "HuggingFaceTB/SmolLM2-$1-Instruct" "$cache/f16.gguf"
	llama-quantize "$cache/f16.gguf" "$file.part" "Q$2_0" >"$cache/quantize.log" 2>&1 || { cat "$cache/quantize.log" >&2; exit 1; }
	mv "$file.part" "$file"
	rm "$cache/f16.gguf"
}
