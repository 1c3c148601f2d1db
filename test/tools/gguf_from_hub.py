"""Downloads a SmolLM2 model from the model hub, and writes it as a GGUF file with 16-bit weights.

llama.cpp's own converter needs PyTorch.
usage: gguf_from_hub.py HuggingFaceTB/SmolLM2-135M-Instruct OUT.gguf
"""

import json
import sys
from pathlib import Path
from typing import Any

import gguf
import numpy as np
from huggingface_hub import hf_hub_download


def add_tokenizer(out: gguf.GGUFWriter, tokenizer: Any) -> None:
    vocabulary = tokenizer["model"]["vocab"]
    special = {token["id"] for token in tokenizer["added_tokens"]}
    out.add_tokenizer_model("gpt2")
    out.add_tokenizer_pre("smollm")
    out.add_token_list(sorted(vocabulary, key=vocabulary.get))
    out.add_token_types([gguf.TokenType.CONTROL if i in special else gguf.TokenType.NORMAL for i in range(len(vocabulary))])
    out.add_token_merges([m if isinstance(m, str) else " ".join(m) for m in tokenizer["model"]["merges"]])
    out.add_add_bos_token(False)


def add_tensors(out: gguf.GGUFWriter, config: Any, safetensors: bytes) -> None:
    start = 8 + int.from_bytes(safetensors[:8], "little")
    index = json.loads(safetensors[8:start])
    index.pop("__metadata__", None)
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    heads = {"q_proj": config["num_attention_heads"], "k_proj": config["num_key_value_heads"]}
    for name, tensor in sorted(index.items()):
        renamed = names.get_name(name, try_suffixes=(".weight",))
        if renamed is None or tensor["dtype"] != "BF16":
            sys.exit(f"{name} is not a tensor of SmolLM2")
        begin, end = tensor["data_offsets"]
        halves = np.frombuffer(safetensors[start + begin : start + end], np.uint16)
        x = (halves.astype(np.uint32) << 16).view(np.float32).reshape(tensor["shape"])
        if n := heads.get(name.split(".")[-2]):  # llama.cpp rotates neighbors, and the hub's format the two halves of a head
            x = x.reshape(n, 2, -1, x.shape[1]).swapaxes(1, 2).reshape(x.shape)
        out.add_tensor(renamed, x if x.ndim == 1 else x.astype(np.float16))


def main(repository: str, file: str) -> None:
    def read(name: str) -> bytes:
        return Path(hf_hub_download(repository, name)).read_bytes()

    config = json.loads(read("config.json"))
    out = gguf.GGUFWriter(file, "llama")
    out.add_name("SmolLM2")
    out.add_file_type(gguf.LlamaFileType.MOSTLY_F16)
    out.add_block_count(config["num_hidden_layers"])
    out.add_context_length(config["max_position_embeddings"])
    out.add_embedding_length(config["hidden_size"])
    out.add_feed_forward_length(config["intermediate_size"])
    out.add_head_count(config["num_attention_heads"])
    out.add_head_count_kv(config["num_key_value_heads"])
    out.add_rope_dimension_count(config["hidden_size"] // config["num_attention_heads"])
    out.add_rope_freq_base(config["rope_theta"])
    out.add_layer_norm_rms_eps(config["rms_norm_eps"])
    add_tokenizer(out, json.loads(read("tokenizer.json")))
    out.add_bos_token_id(config["bos_token_id"])
    out.add_eos_token_id(config["eos_token_id"])
    out.add_chat_template(json.loads(read("tokenizer_config.json"))["chat_template"])
    add_tensors(out, config, read("model.safetensors"))
    out.write_header_to_file()
    out.write_kv_data_to_file()
    out.write_tensors_to_file()
    out.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
