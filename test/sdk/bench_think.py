"""Measures `think` with a real model, on the multiplication table from 2 to 12. `make bench WHAT=think` runs it.

usage: test/sdk/workstation python test/sdk/bench_think.py MODEL.gguf

All methods see the same samples in the same order.
"""

import re
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from itertools import combinations_with_replacement, count
from statistics import fmean, multimode

import httpx

from bizra.client import Client, Key
from bizra.thoughts import think


@contextmanager
def llama(weights: str) -> Iterator[httpx.Client]:
    """Serves a model with one thread."""
    with tempfile.TemporaryDirectory() as folder:
        socket = folder + "/llama.sock"
        command = ["llama-server", "-m", weights, "--host", socket, "-t", "1", "-np", "1", "-c", "256", "--log-disable"]
        model = httpx.Client(base_url="http://localhost", transport=httpx.HTTPTransport(uds=socket), timeout=300)
        with subprocess.Popen(command) as server, model:
            try:
                await_health(server, model)
                yield model
            finally:
                server.terminate()


def await_health(server: subprocess.Popen[bytes], model: httpx.Client) -> None:
    while server.poll() is None:
        with suppress(httpx.TransportError):
            if model.get("/health").is_success:
                return
        time.sleep(0.2)
    sys.exit(f"the model did not load: run {server.args} without --log-disable to see why")


def measure(client: Client, model: httpx.Client, a: int, b: int) -> dict[str, tuple[int | None, int]]:
    """Returns each method's answer, and the number of samples that it took."""

    @cache
    def sample(index: int) -> int | None:
        prompt = f"Multiply.\n13 * 2 = 26\n1 * 7 = 7\n15 * 10 = 150\n{a} * {b} = "
        request = {"prompt": prompt, "n_predict": 3, "temperature": 0.8, "seed": (a * 100 + b) * 100 + index}
        number = re.match(r"\d+", model.post("/completion", json=request).raise_for_status().json()["content"])
        return int(number[0]) if number else None

    to_vote, to_check = map(sample, count()), map(sample, count())
    voted = think(client, client.open(), lambda _: next(to_vote), key=int)
    checked = think(client, client.open(), lambda _: next(to_check), check=lambda answer: answer == a * b)
    print(f"{a} * {b} = {voted.thought}: {voted}", flush=True)

    return {
        "one sample": (sample(0), 1),
        "majority of five": (multimode(map(sample, range(5)))[0], 5),
        "think, perfect check": (checked.thought, checked.thoughts),
        "think, key": (voted.thought, voted.thoughts),
        "  converged" if voted else "  did not converge": (voted.thought, voted.thoughts),
    }


def main(weights: str) -> None:
    right, samples = defaultdict(list), defaultdict(list)
    with llama(weights) as model, Client(Key()) as client:
        for a, b in combinations_with_replacement(range(2, 13), 2):
            for method, (answer, drawn) in measure(client, model, a, b).items():
                right[method].append(answer == a * b)
                samples[method].append(drawn)

    print(f"\n{'METHOD':24}RIGHT     SAMPLES")
    for method, results in right.items():
        print(f"{method:24}{sum(results):2} of {len(results):2}  {fmean(samples[method]):.1f}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
