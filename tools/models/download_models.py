"""Downloads the test models from Hugging Face, and writes them as GGUF files into the given folder.

Their publishers offer no GGUF files, and llama.cpp's own converter needs PyTorch and is not in its conda package.
"""

import json
import sys
from pathlib import Path

import gguf
import numpy as np
import safetensors
from huggingface_hub import hf_hub_download

# Both are licensed under Apache 2.0.
CHAT = ("HuggingFaceTB/SmolLM2-135M-Instruct", "12fd25f77366fa6b3b4b768ec3050bf629380bac")
EMBEDDING = ("sentence-transformers/all-MiniLM-L6-v2", "1110a243fdf4706b3f48f1d95db1a4f5529b4d41")


def write_chat_model(path):
    config, tokenizer = read_json(CHAT, "config.json"), read_json(CHAT, "tokenizer.json")
    writer = create_writer(path, "llama", config, tokenizer)
    writer.add_head_count_kv(config["num_key_value_heads"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(list_tokens(tokenizer))
    writer.add_token_merges(tokenizer["model"]["merges"])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    writer.add_add_bos_token(False)
    writer.add_chat_template(read_json(CHAT, "tokenizer_config.json")["chat_template"])
    head_size = config["hidden_size"] // config["num_attention_heads"]
    for name, weights in read_tensors(CHAT, gguf.MODEL_ARCH.LLAMA, config):
        if name.endswith(("attn_q.weight", "attn_k.weight")):
            # llama.cpp rotates adjacent rows of a head, whereas Transformers pairs its two halves.
            weights = weights.reshape(-1, 2, head_size // 2, weights.shape[1]).swapaxes(1, 2).reshape(weights.shape)
        dtype = gguf.GGMLQuantizationType.Q8_0 if weights.ndim == 2 else gguf.GGMLQuantizationType.F32
        writer.add_tensor(name, gguf.quantize(weights, dtype), raw_dtype=dtype)
    finish(writer)


def write_embedding_model(path):
    config, tokenizer = read_json(EMBEDDING, "config.json"), read_json(EMBEDDING, "tokenizer.json")
    writer = create_writer(path, "bert", config, tokenizer)
    writer.add_layer_norm_eps(config["layer_norm_eps"])
    writer.add_causal_attention(False)
    writer.add_pooling_type(gguf.PoolingType.MEAN)
    writer.add_tokenizer_model("bert")
    writer.add_token_type_count(config["type_vocab_size"])
    writer.add_token_list([mark_word_start(token) for token in list_tokens(tokenizer)])
    for name, weights in read_tensors(EMBEDDING, gguf.MODEL_ARCH.BERT, config):
        writer.add_tensor(name, weights)
    finish(writer)


def create_writer(path, architecture, config, tokenizer):
    writer = gguf.GGUFWriter(path, architecture)
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(config["num_attention_heads"])
    special = {token["content"] for token in tokenizer["added_tokens"]}
    types = [gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in list_tokens(tokenizer)]
    writer.add_token_types(types)
    return writer


def finish(writer):
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def list_tokens(tokenizer):
    vocabulary = tokenizer["model"]["vocab"]
    return sorted(vocabulary, key=vocabulary.get)


def mark_word_start(token):
    """WordPiece marks the tokens that continue a word, and llama.cpp those that start one."""
    if token.startswith("[") and token.endswith("]"):
        return token
    return token[2:] if token.startswith("##") else f"\u2581{token}"


def read_tensors(model, architecture, config):
    """Yields the weights as 32-bit floats, under llama.cpp's names."""
    names = gguf.get_tensor_name_map(architecture, config["num_hidden_layers"])
    for name, tensor in sorted(safetensors.deserialize(download(model, "model.safetensors"))):
        if name.startswith("pooler.") or name.endswith("position_ids"):
            continue
        data = tensor["data"]
        if tensor["dtype"] == "BF16":
            data = np.frombuffer(data, np.uint16).astype(np.uint32) << 16
        yield names.get_name(name, (".weight", ".bias")), np.frombuffer(data, np.float32).reshape(tensor["shape"])


def read_json(model, file):
    return json.loads(download(model, file))


def download(model, file):
    repository, revision = model
    return Path(hf_hub_download(repository, file, revision=revision)).read_bytes()


if __name__ == "__main__":
    write_chat_model(Path(sys.argv[1], "chat.gguf"))
    write_embedding_model(Path(sys.argv[1], "embedding.gguf"))
