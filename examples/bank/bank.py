"""A bank that pays only for a call that independent regions have attested as allowed, and pays once.

usage: python bank.py FEDERATION_DOCUMENT [PORT]

It keeps bank.db and pin.json in the current directory. Delete both to start over with another federation.
"""

import json
import sqlite3
import subprocess
import sys
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from bizra.verify import require_proof

PIN = Path("pin.json")  # all that the bank trusts: FEDERATION_DOCUMENT, or a signed successor of it
PORT = int(sys.argv[2]) if len(sys.argv) > 2 else 8500
REFRESH_SECONDS = 60
REQUEST_BYTES_MAX = 1 << 20
SCHEMA = "CREATE TABLE IF NOT EXISTS payments (number INTEGER PRIMARY KEY, key TEXT UNIQUE, purchase TEXT, amount NUMERIC)"


def refund(arguments: dict[str, Any], bundle: str) -> str:
    """Pays a refund, unless its key has been paid. The response says which, because only the bank knows."""
    order, amount = arguments["order"], arguments["amount"]
    if arguments.get("currency", "USD") != "USD":
        raise ValueError("this bank pays only in dollars")
    key = require_proof(bundle, PIN, region="a", agent="shop", tool="refund", arguments=arguments, max_age=300)

    # One statement stores the key and makes the payment, so a crash cannot separate them.
    with closing(sqlite3.connect("bank.db")) as database, database:
        database.execute(SCHEMA)
        is_new = database.execute("INSERT OR IGNORE INTO payments VALUES (NULL, ?, ?, ?)", (key, order, amount)).rowcount
        query = "SELECT number, purchase = ? AND amount = ? FROM payments WHERE key = ?"
        number, is_same = database.execute(query, (order, amount, key)).fetchone()

    # The agent chooses the key, so another payment may have taken it.
    if not is_same:
        raise ValueError("the key was used for another payment")
    return f"paid as payment-{number}" if is_new else f"payment-{number} was made earlier. This call paid nothing more."


def refresh_pin() -> None:
    """Follows the federation's changes of policy and keys. The command verifies them, so the node needs no trust."""
    while True:
        try:
            command = ["bizra", "federation", "show", str(PIN), "--follow", "--json"]
            successor = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=REFRESH_SECONDS).stdout
            Path("next.json").write_bytes(successor)
            Path("next.json").replace(PIN)
        except (OSError, subprocess.SubprocessError) as error:
            print(f"the bank keeps its federation document: {error}", file=sys.stderr, flush=True)
        time.sleep(REFRESH_SECONDS)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            length = int(self.headers["Content-Length"])
            request = json.loads(self.rfile.read(max(0, min(length, REQUEST_BYTES_MAX))))
            arguments = {name: request[name] for name in ("order", "amount", "currency") if name in request}
            status, text = 200, refund(arguments, request["bundle"])
        except (ValueError, KeyError, TypeError) as error:  # includes NotValid
            status, text = 403, f"refused: {error}"

        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())


# A restart must not bring back keys that the federation has retired.
if not PIN.exists():
    PIN.write_bytes(Path(sys.argv[1]).read_bytes())
threading.Thread(target=refresh_pin, daemon=True).start()

server = ThreadingHTTPServer(("127.0.0.1", PORT), Handler)
print(f"the bank is listening on http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
