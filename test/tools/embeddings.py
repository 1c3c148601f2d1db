"""Serves all-MiniLM-L6-v2 as an embedding endpoint while a command runs, and passes its URL in BIZRA_EMBED_URL.

Usage: embeddings.py CACHE COMMAND...
The vectors are kept in the file CACHE, so only the first run is slow.
"""

import json
import os
import sqlite3
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import numpy
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"

tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
tokenizer.no_padding()
tokenizer.enable_truncation(256)

options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
session = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), options)

cache = sqlite3.connect(sys.argv[1], check_same_thread=False, isolation_level=None)
cache.execute("PRAGMA synchronous = OFF")
cache.execute("CREATE TABLE IF NOT EXISTS vectors (text TEXT PRIMARY KEY, vector BLOB)")


def embed(text: str) -> list[float]:
    if row := cache.execute("SELECT vector FROM vectors WHERE text = ?", [text]).fetchone():
        return numpy.frombuffer(row[0], numpy.float32).tolist()

    ids = numpy.array([tokenizer.encode(text).ids], numpy.int64)
    inputs = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
    vector = session.run(None, inputs)[0][0].mean(axis=0)
    cache.execute("INSERT INTO vectors VALUES (?, ?)", [text, vector.tobytes()])
    return vector.tolist()


class Endpoint(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        texts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"]
        data = [{"index": i, "embedding": embed(text)} for i, text in enumerate(texts)]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"data": data}).encode())

    def log_message(self, *_: object) -> None:
        pass


server = HTTPServer(("127.0.0.1", 0), Endpoint)
threading.Thread(target=server.serve_forever, daemon=True).start()
url = f"http://127.0.0.1:{server.server_port}/v1/embeddings"
sys.exit(subprocess.call(sys.argv[2:], env=os.environ | {"BIZRA_EMBED_URL": url}))
