"""A bank that pays only for a call that independent regions have attested as allowed, and pays once.

usage: python bank.py FEDERATION_DOCUMENT [PORT]
"""

import json
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from bizra.verify import require_proof

DOCUMENT = Path(sys.argv[1]).read_bytes()  # all that the bank trusts
PORT = int(sys.argv[2]) if len(sys.argv) > 2 else 8500
REQUEST_BYTES_MAX = 1 << 20
SCHEMA = "CREATE TABLE IF NOT EXISTS payments (number INTEGER PRIMARY KEY, key TEXT UNIQUE, purchase TEXT, amount NUMERIC)"


def refund(order: str, amount: float, bundle: str) -> str:
    """Pays a refund, and returns its reference. A repeat returns the first reference, and pays nothing."""
    arguments = {"order": order, "amount": amount}
    key = require_proof(bundle, DOCUMENT, region="a", agent="shop", tool="refund", arguments=arguments, max_age=300)

    # One statement stores the key and makes the payment, so a crash cannot separate them.
    with closing(sqlite3.connect("bank.db")) as database, database:
        database.execute(SCHEMA)
        database.execute("INSERT OR IGNORE INTO payments VALUES (NULL, ?, ?, ?)", (key, order, amount))
        (number,) = database.execute("SELECT number FROM payments WHERE key = ?", (key,)).fetchone()
    return f"payment-{number}"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        try:
            length = int(self.headers["Content-Length"])
            request = json.loads(self.rfile.read(max(0, min(length, REQUEST_BYTES_MAX))))
            status, text = 200, refund(request["order"], request["amount"], request["bundle"])
        except (ValueError, KeyError, TypeError) as error:  # includes NotValid
            status, text = 403, f"refused: {error}"

        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())


server = ThreadingHTTPServer(("127.0.0.1", PORT), Handler)
print(f"the bank is listening on http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
