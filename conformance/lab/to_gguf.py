"""Downloads a SmolLM2 model from Hugging Face, and converts it to llama.cpp's format with 8-bit weights.

    to_gguf.py REPOSITORY OUTPUT

llama.cpp's own converter would need PyTorch.
"""

import json
import pathlib
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

import gguf
import huggingface_hub
import numpy

FILES = ("config.json", "tokenizer.json", "tokenizer_config.json", "model.safetensors")
# A safetensors file begins with the length of its JSON header, in this many bytes.
LENGTH_BYTES = 8


def read_tensors(path: pathlib.Path) -> Iterator[tuple[str, Any]]:
    content = path.read_bytes()
    start = LENGTH_BYTES + int.from_bytes(content[:LENGTH_BYTES], "little")
    header = json.loads(content[LENGTH_BYTES:start])
    header.pop("__metadata__", None)
    for name, entry in header.items():
        if entry["dtype"] != "BF16":
            sys.exit(f"{name} has the type {entry['dtype']}, and only BF16 is supported")
        begin, end = entry["data_offsets"]
        # A bfloat16 is the upper half of a float32.
        halves = numpy.frombuffer(content[start + begin:start + end], "<u2")
        yield name, (halves.astype(numpy.uint32) << 16).view(numpy.float32).reshape(entry["shape"])


def interleave(weights: Any, heads: int) -> Any:
    """Reorders each head's rows for the rotary embedding. The source pairs its two halves, and llama.cpp pairs neighbouring rows."""
    return weights[numpy.arange(len(weights)).reshape(heads, 2, -1).transpose(0, 2, 1).ravel()]


def add_parameters(writer: Any, config: dict[str, Any]) -> None:
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(config["num_attention_heads"])
    writer.add_head_count_kv(config["num_key_value_heads"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])


def add_tokenizer(writer: Any, folder: pathlib.Path) -> None:
    tokenizer = json.loads((folder / "tokenizer.json").read_text())
    vocabulary = tokenizer["model"]["vocab"]
    tokens = sorted(vocabulary, key=vocabulary.get)
    special = {token["content"] for token in tokenizer["added_tokens"]}
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(tokens)
    writer.add_token_types([gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in tokens])
    writer.add_token_merges(tokenizer["model"]["merges"])
    writer.add_add_bos_token(False)
    writer.add_chat_template(json.loads((folder / "tokenizer_config.json").read_text())["chat_template"])


def convert(folder: pathlib.Path, output: pathlib.Path) -> None:
    config = json.loads((folder / "config.json").read_text())
    writer = gguf.GGUFWriter(output, "llama")
    add_parameters(writer, config)
    add_tokenizer(writer, folder)
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    for name, weights in read_tensors(folder / "model.safetensors"):
        if name.endswith("q_proj.weight"):
            weights = interleave(weights, config["num_attention_heads"])
        elif name.endswith("k_proj.weight"):
            weights = interleave(weights, config["num_key_value_heads"])
        kind = gguf.GGMLQuantizationType.Q8_0 if weights.ndim == 2 else gguf.GGMLQuantizationType.F32
        writer.add_tensor(names.get_name(name, try_suffixes=[".weight"]), gguf.quantize(weights, kind), raw_dtype=kind)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def main(repository: str, output: str) -> None:
    with tempfile.TemporaryDirectory(prefix="meshgate-") as folder:
        for name in FILES:
            huggingface_hub.hf_hub_download(repository, name, local_dir=folder)
        convert(pathlib.Path(folder), pathlib.Path(output))


if __name__ == "__main__":
    main(*sys.argv[1:])
