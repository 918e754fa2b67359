"""A temporary Queengate with sample data, and the mocks that receive its outgoing HTTP requests and mail."""

import http.server
import json
import os
import socketserver
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import requests

URL = "http://127.0.0.1:8080"  # the network namespace is ours, so ports are free
MOCK = "http://127.0.0.1:8081"
ADMIN = "/api/admin/v1"
SETTINGS = {
    "QUEENGATE_GATEWAY_MAX_AUTH_FAILURES": "0",
    "QUEENGATE_GATEWAY_ISSUER_NETWORKS": "127.0.0.1/32",
    "QUEENGATE_WEBHOOKS_NETWORKS": "127.0.0.1/32",
    "QUEENGATE_LOGIN_PUBLIC_URL": URL,
    "QUEENGATE_LOGIN_SIGNUP_PLANS": "free",
    "QUEENGATE_SMTP_ADDR": "127.0.0.1:8025",
    "QUEENGATE_SMTP_FROM": "queengate@example.com",
    "QUEENGATE_SMTP_TLS": "off",
}


class HTTPMock(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(404)
        self.end_headers()

    do_POST = do_GET

    def log_message(self, *args: Any) -> None:
        pass


class MailMock(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.wfile.write(b"220 mock\r\n")
        for line in self.rfile:
            if line == b"DATA\r\n":
                self.wfile.write(b"354 continue\r\n")
                while self.rfile.readline() not in (b".\r\n", b""):
                    pass
            self.wfile.write(b"221 closing\r\n" if line == b"QUIT\r\n" else b"250 ok\r\n")


@contextmanager
def running(folder: Path) -> Iterator[dict[str, str]]:
    """Runs the mocks and the server, and yields its credentials. Prints the server's error log at the end."""
    for port, handler in (8081, HTTPMock), (8025, MailMock):
        mock = socketserver.ThreadingTCPServer(("127.0.0.1", port), handler)
        mock.daemon_threads = True
        threading.Thread(target=mock.serve_forever, daemon=True).start()
    log, credentials = folder / "server.log", folder / "data/credentials.json"
    command = [os.environ["QUEENGATE_BIN"], "up", f"--data={folder}/data", "--postgres", os.environ["QUEENGATE_TEST_POSTGRES"]]
    with log.open("w") as output, subprocess.Popen(command, env=SETTINGS, stdout=output, stderr=output) as server:
        try:
            while not ready(credentials):
                if server.poll() is not None:
                    raise RuntimeError("the server did not start:\n" + log.read_text())
                time.sleep(0.1)
            yield json.loads(credentials.read_text())
        finally:
            server.terminate()
            print(*(line for line in log.read_text(errors="replace").splitlines() if "level=ERROR" in line), sep="\n")


def ready(credentials: Path) -> bool:
    try:
        return credentials.exists() and requests.get("http://127.0.0.1:9090/readyz").ok
    except requests.ConnectionError:
        return False


def call(key: str, path: str, body: Any = None, method: str = "") -> Any:
    response = requests.request(method or ("GET" if body is None else "POST"), URL + path, json=body, headers=bearer(key))
    if not response.ok:
        raise RuntimeError(f"{path}: {response.status_code} {response.text}")
    return response.json() if response.content else None


def bearer(key: str) -> dict[str, str]:
    return {"Authorization": "Bearer " + key}


def login(credentials: dict[str, str]) -> dict[str, str]:
    """Returns the headers of a browser that is logged in as the operator."""
    account = {"email": credentials["admin_email"], "password": credentials["admin_password"]}
    response = requests.post(URL + "/auth/login", json=account, headers={"Origin": URL})
    response.raise_for_status()
    return {"Origin": URL, "Cookie": "queen_session=" + response.cookies["queen_session"]}


def create_cluster(operator: str, slug: str) -> tuple[str, dict[str, str]]:
    """Creates a tenant with a cluster that has no limits. Returns an API key, and the ids of the resources by parameter name."""
    def admin(path: str, body: Any, method: str = "") -> Any:
        return call(operator, ADMIN + path, body, method)

    features = dict.fromkeys(["kv", "timers", "streams", "traces", "ephemeral"], True)
    admin("/plans", {"code": slug, "name": slug, "features": features, "self_service": True})
    admin("/tenants", {"slug": slug})
    admin("/clusters", {"tenant": slug, "slug": slug, "plan": slug, "cell": "local"})
    admin("/cells", {"slug": slug, "base_url": MOCK})
    cluster, email, scopes = "/clusters/" + slug, slug + "@example.com", ["produce", "consume", "admin", "read"]
    key, spare = (admin(cluster + "/keys", {"name": name, "scopes": scopes}) for name in ("used", "spare"))
    admin("/users", {"email": email, "tenant": slug})
    admin(cluster + "/members", {"email": email, "role": "viewer"})
    rules = [{"claim": "sub", "value": "a", "roles": ["viewer"]}]
    admin(f"/tenants/{slug}/issuers/{slug}", {"issuer": MOCK, "jwks_url": MOCK, "audience": slug, "rules": rules}, "PUT")
    while requests.get(URL + "/api/v1/resources/queues", headers=bearer(key["key"])).status_code != 200:
        time.sleep(0.1)
    return key["key"], {
        **dict.fromkeys(["tenant", "cluster", "plan", "cell", "issuer"], slug), "user": email, "email": email, "key": spare["id"],
        "invite": admin(cluster + "/invites", {"email": "invited-" + email, "role": "viewer"})["id"],
        "webhook": admin(cluster + "/webhooks", {"url": MOCK})["id"],
    }


def create_messages(key: str) -> dict[str, str]:
    """Fills a cluster with one of everything, and returns the names and ids by parameter name."""
    def api(path: str, body: Any = None, method: str = "") -> Any:
        return call(key, "/api/v1" + path, body, method)

    def pop(queue: str, status: str = "") -> dict[str, str]:
        [message] = api(f"/pop/queue/{queue}?consumerGroup=g&subscriptionMode=all&wait=true&batch=1")["messages"]
        address = {name: message[name] for name in ("partitionId", "transactionId", "leaseId")}
        if status:
            api("/ack", {**address, "consumerGroup": "g", "status": status, "error": "sample"})
        return address

    api("/push", {"items": [{"queue": queue, "payload": n} for n in range(100) for queue in ("q", "dead")]})
    for queue in "q", "dead", "dead":
        pop(queue, "dlq")
    leased = pop("q")
    api("/traces", {**leased, "traceNames": ["q"], "data": {}})
    api("/kv/q/q", {"value": 1, "forever": True}, "PUT")
    timer = {"op": "schedule", "queue": "q", "timerKey": "q", "payload": "MQ==", "delayMs": 3600000, "txn": "t"}
    api("/timers", {"operations": [timer]})
    api("/schedules/q", {"queue": "q", "cron": "* * * * *", "payload": 1}, "PUT")
    api("/ephemeral/push", {"queue": "q", "messages": [{"payload": 1}] * 100})
    query = call(key, "/streams/v1/queries", {"name": "q", "source_queue": "q", "config_hash": "q"})
    return {
        **dict.fromkeys(["queue", "source_queue", "name", "ns", "namespace", "key", "timerKey"], "q"), **leased,
        "group": "g", "consumerGroup": "g", "lease": leased["leaseId"], "offset": "0", "query_id": query["query_id"],
        "partition_id": leased["partitionId"], "transaction": leased["transactionId"],
        "id": api("/dlq?queue=dead")["messages"][0]["id"],
    }
