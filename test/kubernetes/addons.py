#!/usr/bin/python3
"""Stands in for CoreDNS, a volume provisioner and the metrics server, whose images need a registry.

sandbox.sh starts it with the node's address. While the file /run/old-names exists, DNS answers do not change.
"""

import http.server
import json
import os
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse
import urllib.request

NODE = sys.argv[1]
METRICS_API = "metrics.k8s.io/v1beta1"
METRICS_PORT = 4443


def api(path, body=None):
    """Gets an object from the API server, or creates one."""
    tls = ssl.create_default_context(cafile="cert.pem")
    tls.load_cert_chain("cert.pem", "key.pem")

    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"https://{NODE}:6443{path}", data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, context=tls, timeout=30) as answer:
        return json.load(answer)


def host_lines():
    """Yields the lines of a hosts file for all Services, and for the ready pods of headless ones."""
    headless = set()
    for service in api("/api/v1/services")["items"]:
        name = "{name}.{namespace}.svc.cluster.local".format(**service["metadata"])
        address = service["spec"].get("clusterIP")
        if address == "None":
            headless.add(name)
        elif address:
            yield f"{address} {name}\n"

    for endpoints in api("/apis/discovery.k8s.io/v1/endpointslices")["items"]:
        meta = endpoints["metadata"]
        name = f"{meta['labels']['kubernetes.io/service-name']}.{meta['namespace']}.svc.cluster.local"
        for pod in endpoints["endpoints"] or []:
            if name not in headless or not pod["conditions"].get("ready"):
                continue

            yield f"{pod['addresses'][0]} {name}\n"
            if "hostname" in pod:
                yield f"{pod['addresses'][0]} {pod['hostname']}.{name}\n"


def provide_volume(claim):
    """Gives a claim a folder, unless it has one."""
    meta = claim["metadata"]
    wanted = claim["spec"]
    folder = f"/var/lib/volumes/{meta['uid']}"
    if os.path.exists(folder):
        return

    os.makedirs(folder)
    if wanted["storageClassName"] == "host-path":  # open to all, and fsGroup has no effect
        os.chmod(folder, 0o777)
        source = "hostPath"
    else:  # looks like a new ext4 disk
        os.mkdir(f"{folder}/lost+found", 0o700)
        source = "local"

    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volume = {
        source: {"path": folder},
        "capacity": wanted["resources"]["requests"],
        "accessModes": wanted["accessModes"],
        "storageClassName": wanted["storageClassName"],
        "claimRef": {key: meta[key] for key in ("name", "namespace", "uid")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
    }
    api("/api/v1/persistentvolumes", {"metadata": {"name": meta["uid"]}, "spec": volume})


def pod_metrics(namespace, query):
    """Yields what the kubelet measured for the pods that the query selects."""
    wanted = {pod["metadata"]["uid"] for pod in api(f"/api/v1/namespaces/{namespace}/pods?{query}")["items"]}

    for pod in api("/api/v1/nodes/node/proxy/stats/summary?only_cpu_and_memory=true")["pods"]:
        measured = [one for one in pod["containers"] or [] if "usageNanoCores" in one.get("cpu", {})]
        if pod["podRef"]["uid"] in wanted and measured:
            yield {
                "metadata": pod["podRef"],
                "timestamp": measured[0]["cpu"]["time"],
                "window": "15s",
                "containers": [container_metrics(one) for one in measured],
            }


def container_metrics(container):
    usage = {"cpu": f"{container['cpu']['usageNanoCores']}n", "memory": str(container["memory"]["workingSetBytes"])}
    return {"name": container["name"], "usage": usage}


class Metrics(http.server.BaseHTTPRequestHandler):
    """The part of the metrics API that the autoscaler uses."""

    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        if url.path == f"/apis/{METRICS_API}":
            pods = {"name": "pods", "namespaced": True, "kind": "PodMetrics", "verbs": ["list"]}
            self.reply({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": METRICS_API, "resources": [pods]})
        elif url.path.endswith("/pods"):
            items = list(pod_metrics(url.path.split("/")[-2], url.query))
            self.reply({"kind": "PodMetricsList", "apiVersion": METRICS_API, "items": items})
        else:
            self.send_error(404)

    def reply(self, body):
        data = json.dumps(body).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


def start_metrics():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("cert.pem", "key.pem")

    server = http.server.ThreadingHTTPServer((NODE, METRICS_PORT), Metrics)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def start_dns():
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # dnsmasq inherits this until it has its own handler

    only_our_names = ["--no-resolv", "--no-hosts", "--local=/#/", "--addn-hosts=/run/names"]
    return subprocess.Popen(["dnsmasq", "--no-daemon", "--bind-interfaces", f"--listen-address={NODE}", *only_our_names])


def main():
    start_metrics()
    dns = start_dns()

    served = None
    while dns.poll() is None:
        time.sleep(1)
        try:
            for claim in api("/api/v1/persistentvolumeclaims")["items"]:
                provide_volume(claim)
            lines = sorted(host_lines())
        except OSError as error:
            print(error, flush=True)
            continue

        if lines != served and not os.path.exists("/run/old-names"):
            with open("/run/names", "w") as file:
                file.writelines(lines)
            dns.send_signal(signal.SIGHUP)
            served = lines


main()
