"""Submits a tool call and ends its session, with Python's standard library and the openssl program.

usage: python3 submit.py KEY_FILE [--refund]

With --refund, the call is a payment. The example requests approval, waits for it, retries, and writes bundle.json.
KEY_FILE is an Ed25519 key without a passphrase. `bizra keygen --out agent.key` creates one.
BIZRA_NODE names the node. In a closed region, an operator registers the key, and BIZRA_TOKEN has a token.
"""
import base64, collections, hashlib, http.client, json, math, os, secrets, subprocess, sys, tempfile, time, uuid
import urllib.error, urllib.parse, urllib.request
from datetime import datetime, timezone

NODE = os.environ.get("BIZRA_NODE", "").split(",")[0].rstrip("/")

IV = (0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A, 0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19)
PERMUTE = (2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8)
START, END, PARENT, ROOT = 1, 2, 4, 8

def compress(cv, block, counter, length, flags):
    m = [int.from_bytes(block[i:i + 4], "little") for i in range(0, 64, 4)]
    v = list(cv) + list(IV[:4]) + [counter & 0xFFFFFFFF, counter >> 32, length, flags]
    def mix(a, b, c, d, x, y):
        for word, far, near in ((x, 16, 12), (y, 8, 7)):
            v[a] = (v[a] + v[b] + word) & 0xFFFFFFFF
            v[d] ^= v[a]; v[d] = (v[d] >> far | v[d] << 32 - far) & 0xFFFFFFFF
            v[c] = (v[c] + v[d]) & 0xFFFFFFFF
            v[b] ^= v[c]; v[b] = (v[b] >> near | v[b] << 32 - near) & 0xFFFFFFFF
    for _ in range(7):
        for i in range(4):
            mix(i, 4 + i, 8 + i, 12 + i, m[2 * i], m[2 * i + 1])
        for i in range(4):
            mix(i, 4 + (i + 1) % 4, 8 + (i + 2) % 4, 12 + (i + 3) % 4, m[8 + 2 * i], m[9 + 2 * i])
        m = [m[i] for i in PERMUTE]
    return [v[i] ^ v[i + 8] for i in range(8)]

def blake3(data, chunk=0, root=ROOT):
    """The words of BLAKE3-256 of data, which begins at the given 1024-byte chunk."""
    if len(data) > 1024:
        left = 1024
        while 2 * left < len(data):
            left *= 2
        pair = blake3(data[:left], chunk, 0) + blake3(data[left:], chunk + left // 1024, 0)
        return compress(IV, b"".join(w.to_bytes(4, "little") for w in pair), 0, 64, PARENT | root)
    cv, blocks = list(IV), [data[i:i + 64] for i in range(0, len(data), 64)] or [b""]
    for i, block in enumerate(blocks):
        last = i == len(blocks) - 1
        flags = (START if i == 0 else 0) | (END | root if last else 0)
        cv = compress(cv, block.ljust(64, b"\0"), chunk, len(block), flags)
    return cv

def canonical(value):
    return json.dumps(value, sort_keys=True, separators=(",", ":"))  # ASCII, as by default

def digest(envelope):
    unsigned = {name: value for name, value in envelope.items() if name != "signature"}
    return b"".join(w.to_bytes(4, "little") for w in blake3(b"bizra-pci-v1:" + canonical(unsigned).encode()))

def attach(text):
    """Returns what a proof has in place of a text, and the attachment that goes with the proof."""
    salt, counts = secrets.token_bytes(32), collections.Counter(text).values()
    entropy = -sum(n / len(text) * math.log(n / len(text), len(counts)) for n in counts) if len(counts) > 1 else 0
    signed = {"sha256": hashlib.sha256(salt + text.encode()).hexdigest(), "length": len(text), "entropy": round(entropy, 2)}
    return signed, {"salt": salt.hex(), "text": text}

def openssl(*args):
    try:
        return subprocess.run(("openssl",) + args, check=True, capture_output=True).stdout
    except FileNotFoundError:
        sys.exit("the program openssl is missing: install version 3 or newer")
    except subprocess.CalledProcessError as failed:
        sys.exit(f"openssl {args[0]} failed, and this example needs version 3 or newer: {failed.stderr.decode().strip()}")

PKCS8 = bytes.fromhex("302e020100300506032b657004220420")  # what precedes the seed of an Ed25519 key

def read_key(path):
    """The key in a file of `bizra keygen`, ssh-keygen or openssl, in the form that openssl reads."""
    try:
        with open(path, "rb") as f:
            der = base64.b64decode(f.read().split(b"-----")[2])
    except OSError as e:
        sys.exit(f"cannot read {path}: {e.strerror}. `bizra keygen --out {path}` creates a key")
    except (IndexError, ValueError):
        der = b""
    if der.startswith(b"openssh-key-v1\0\0\0\0\4none") and der[110:121] == b"ssh-ed25519":
        der = PKCS8 + der[161:193]  # without a passphrase, the seed is always at this place
    if len(der) != 48 or not der.startswith(PKCS8):
        sys.exit(f"{path} is not a private Ed25519 key without a passphrase. `bizra keygen --out python.key` creates one")
    return b"-----BEGIN PRIVATE KEY-----\n" + base64.b64encode(der) + b"\n-----END PRIVATE KEY-----\n"

def public_key(key_file):
    return openssl("pkey", "-in", key_file, "-pubout", "-outform", "DER")[-32:].hex()

def sign(key_file, message):
    with tempfile.NamedTemporaryFile() as f:  # openssl signs Ed25519 from files only
        f.write(message)
        f.flush()
        return openssl("pkeyutl", "-sign", "-rawin", "-inkey", key_file, "-in", f.name)

class NoRedirect(urllib.request.HTTPRedirectHandler):
    def redirect_request(self, *_):  # urllib would send the token to the other address
        sys.exit(f"{NODE} responded with a redirect: set BIZRA_NODE to the node's direct URL")

def key_token(key_file):
    """Proves the agent's key for a minute. With it, the agent can read its own requests and bundles."""
    expiry, origin = int(time.time()) + 60, "{federation}/{region}".format(**call("GET", "/v1/policy"))
    signature = sign(key_file, f"bizra-reader-v1\n{origin}\n{expiry}\n".encode())
    return f"{public_key(key_file)}.{expiry}.{signature.hex()}"

def call(method, path, body=None, token=os.environ.get("BIZRA_TOKEN")):
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = "Bearer " + token
    is_local = urllib.parse.urlsplit(NODE).hostname in ("localhost", "127.0.0.1", "::1")  # a proxy would ask its own machine
    opener = urllib.request.build_opener(NoRedirect, urllib.request.ProxyHandler({} if is_local else None))
    try:
        try:
            with opener.open(urllib.request.Request(NODE + path, body, headers, method=method), timeout=60) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as refused:  # the body is a receipt or a problem document
            answer = json.load(refused)
            return answer if "finality" in answer else sys.exit(f"{NODE}{path}: {answer.get('detail', refused)}")
    except (OSError, ValueError, http.client.HTTPException) as e:
        sys.exit(f"no node is responding at {NODE}: start `bizra dev`, or set BIZRA_NODE to the http:// URL of a node ({e})")

def agent_of(public):
    """The agent_id under which the region knows a key. A new key gets the id that `bizra submit` would give it."""
    after = ""
    while True:
        page = call("GET", "/v1/agents" + after)
        for agent in page["agents"]:
            if agent["public_key"] == public:
                return agent["agent_id"]
        if not page.get("next"):
            return "agent-" + public[:16]
        after = "?after=" + urllib.parse.quote(page["next"])

def submit(key_file, agent_id, action, data, state_hash="", attachments=()):
    policy = call("GET", "/v1/policy")
    state_hash = state_hash or policy["document_digest"]  # a first call names the document, a later step the one before it
    envelope = {
        "version": "1.0.0",
        "envelope_id": str(uuid.uuid4()),
        "timestamp": datetime.now(timezone.utc).isoformat(timespec="microseconds").replace("+00:00", "Z"),
        "nonce": secrets.token_hex(32),
        "sender": {"agent_type": "PAT", "agent_id": agent_id, "public_key": public_key(key_file)},
        "payload": {"action": action, "data": data, "policy_hash": policy["policy_hash"], "state_hash": state_hash},
        "metadata": {"ihsan_score": 1.0, "snr_score": 1.0, "urgency": "REAL_TIME"},
    }
    envelope["signature"] = {"algorithm": "ed25519", "value": sign(key_file, digest(envelope)).hex(),
                             "signed_fields": ["version", "envelope_id", "timestamp", "nonce", "sender", "payload", "metadata"]}
    submission = {"proof": envelope, "attachments": attachments} if attachments else envelope
    return call("POST", "/v1/proofs", json.dumps(submission).encode())

def show(receipt):
    if receipt["name"] != "SUCCESS":
        sys.exit(f"{receipt['name']} {receipt['message']}")
    print(receipt["name"], receipt["state"], receipt["message"])
    return receipt

def await_approval(key_file, agent_id, held):
    print(f"held: an approver can run `bizra approve {held['call'][:12]}-{held['ruling']['request']}`", flush=True)
    path = f"/v1/agents/{urllib.parse.quote(agent_id, safe='')}/requests/{held['call']}"
    while (request := call("GET", path, token=key_token(key_file)))["state"] == "waiting":
        time.sleep(1)
    if request["state"] != "approved":
        sys.exit(f"the request is {request['state']}. {request.get('reason', '')}")

def refund(key_file, agent_id, session):
    """Returns the receipt of an allowed refund, and its bundle."""
    arguments = {"order": "A-1042", "amount": 900}
    signed_input, input_text = attach(canonical(arguments))
    signed_key, key_text = attach(secrets.token_hex(32))  # store this key, and send it again if you retry the payment
    signed_request, request_text = attach(canonical({"tool": "refund", "args": arguments}))
    head = show(submit(key_file, agent_id, "session.open", session))["head"]

    def attempt(more, *texts):  # an approval covers the digests, so every attempt has the same salts
        data = {"session": session["session"], "tool": "refund", "input": signed_input, "meta": {"key": signed_key}, **more}
        return submit(key_file, agent_id, "session.transition", data, head, [input_text, key_text, *texts])

    receipt = attempt({"request": signed_request}, request_text)
    if "call" in receipt:
        await_approval(key_file, agent_id, receipt)
        receipt = attempt({"approval": receipt["call"]})
    show(receipt)

    bundle = call("GET", f"/v1/proofs/{receipt['digest']}/bundle?wait=attested", token=key_token(key_file))
    return receipt, {**bundle, "attachments": [input_text, key_text]}

def main(key_file):
    agent_id, name = agent_of(public_key(key_file)), "python-" + secrets.token_hex(4)
    session = {"region": call("GET", "/v1/policy")["region"], "session": name}
    if "--refund" in sys.argv:
        first, bundle = refund(key_file, agent_id, session)
        with open("bundle.json", "w") as f:
            json.dump(bundle, f)
        print("bundle.json proves entry", first["index"])
    else:
        first = show(submit(key_file, agent_id, "session.transition", {**session, "tool": "Bash", "input": {"command": "echo naïve 😀"}}))
    # A program that runs the tool adds "previous": "done" or "failed" to its next step.
    show(submit(key_file, agent_id, "session.transition", {"session": name, "to": "terminated"}, first["head"]))

if __name__ == "__main__":
    if sys.argv[2:] not in ([], ["--refund"]) or len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__.strip())
    if not NODE.startswith(("http://", "https://")):
        sys.exit("set BIZRA_NODE to the URL of a node. This example cannot use an invitation, as the SDKs do")
    with tempfile.NamedTemporaryFile() as pem:  # only this user can read it
        pem.write(read_key(sys.argv[1]))
        pem.flush()
        main(pem.name)
