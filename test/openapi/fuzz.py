"""Looks for server errors and for responses that contradict the OpenAPI documents. Start it with run.sh."""

import json
import os
import random
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

import requests
import schemathesis
import schemathesis.cli

import server

CONFIG = """
seed = 1
workers = 1
continue-on-failure = true
suppress-health-check = ["all"]
warnings = false
max-redirects = 0
request-timeout = 60
generation = { max-examples = 8, no-shrink = true, database = "none", with-security-parameters = false }

[phases]
examples.enabled = false
stateful.enabled = false
coverage = { unexpected-methods = [], generation.mode = "positive" }

[checks]
enabled = false
not_a_server_error.enabled = true
status_code_conformance.enabled = true
content_type_conformance.enabled = true
response_headers_conformance.enabled = true
response_schema_conformance.enabled = true
"""

# The server would look up a custom domain in the DNS. Every other address in a request is replaced by the mock's.
EXCLUDED = re.compile(r"POST .*/domains")
ADDRESSES = dict.fromkeys(["url", "base_url", "jwks_url", "issuer"], server.MOCK)

# In UTC, the first and the last are outside the years that RFC 3339 can express.
TIMES = ["0000-01-01T00:00:00+14:00", "1970-01-01T00:00:00Z", "2030-01-31T12:00:00+14:00", "9999-12-31T23:59:59-12:00"]
TIME_NAMES = "from to since before not_before expires_at timestamp subscriptionTimestamp subscriptionFrom".split()

# The admin document declares its query parameters as strings, from which no valid value would be generated.
QUERY_VALUES = {
    "from": TIMES, "to": TIMES, "month": ["0000-01", "2030-01", "9999-12"], "group": ["minute", "hour", "day", "month"],
    "limit": ["1", "1000"], "after_id": ["0", str(2**63 - 1)], "window": ["5m", "1h", "24h"], "by": ["op", "key", "op,key"],
    "format": ["json", "csv"], "active": ["true", "false"], "operator": ["true", "false"], "force": ["true", "false"],
}

# These operations need members that their schemas cannot describe.
VALID_MEMBERS = {
    "POST /api/v1/transaction": {"operations": [{"type": "push", "items": [{"queue": "q", "payload": 1}]}]},
    "PUT /api/v1/schedules/{name}": {"cron": "0 0 29 2 *", "timezone": "Europe/Berlin"},
    "POST /api/admin/v1/users": {"email": "new@example.com", "password": "a long enough password"},
}

# Operations run in the order of these stages, so that the sample data exists as long as possible. The last match counts.
STAGES = [
    r"^(POST|PUT|PATCH) ",
    r"^GET ",
    r"^DELETE |^PUT .*/(status|maintenance)$",
    r"^DELETE .*/(clusters|tenants|plans|resources/queues|consumer-groups)/{\w+}$|/auth/logout",
]


class Target:
    """Directs generated requests at the sample data, since random names would only ever reach a 404."""

    def __init__(self, headers: dict[str, str], ids: dict[str, str]) -> None:
        self.headers, self.ids, self.random = headers, ids, random.Random(1)

    def prepare(self, case: schemathesis.Case, count: int) -> None:
        case.headers = {**(case.headers or {}), **self.headers}
        if count % 4 != 3:  # every fourth request stays as generated
            ids = dict(self.ids)
            if "partitionId" in ids and re.search(r"/(messages|traces)/{partition}|/{partition}/messages", case.path):
                ids["partition"] = ids["partitionId"]
            elif "{partition}" in case.path:
                ids["partition"] = "Default"
            if not re.search(r"/cells/{cell}(/brokers)?$", case.path):
                ids["cell"] = "local"  # only the cell at the mock's address is edited
            case.path_parameters, case.query = replace(case.path_parameters, ids), replace(case.query, ids)
            if not case.path.startswith("/api/v1"):
                for name in (case.query or {}).keys() & QUERY_VALUES.keys():
                    case.query[name] = self.random.choice(QUERY_VALUES[name])
            case.body = replace(case.body, {name: value for name, value in ids.items() if name not in ("name", "key", "id")})
            for name in "If-Match", "Idempotency-Key":
                case.headers.pop(name, None)
        if count % 4 == 2:
            times = {name: self.random.choice(TIMES) for name in TIME_NAMES}
            case.body, case.query = replace(case.body, times), replace(case.query, times)
        if case.path.endswith("/{cell}/maintenance"):
            case.path_parameters = {"cell": "local"}  # the mock has no broker, which is rightly a 503
        if count % 4 == 1 and case.operation.label in VALID_MEMBERS and isinstance(case.body, dict):
            case.body = {**case.body, **VALID_MEMBERS[case.operation.label]}
        case.body, case.query = replace(case.body, ADDRESSES), replace(case.query, ADDRESSES)
        if "wait" in (case.query or {}):
            case.query["timeout"] = 1
        if isinstance(case.body, dict) and isinstance(case.body.get("maxWaitMs"), (int, float)):
            case.body["maxWaitMs"] = min(case.body["maxWaitMs"], 1)


def replace(value: Any, strings: dict[str, str]) -> Any:
    """Replaces the string members that have these names, at any depth."""
    if isinstance(value, list):
        return [replace(element, strings) for element in value]
    if isinstance(value, dict):
        return {name: strings.get(name, v) if isinstance(v, str) else replace(v, strings) for name, v in value.items()}
    return value


target: Target
sent: Counter[str] = Counter()
succeeded: set[str] = set()


@schemathesis.hook
def before_call(context: Any, case: schemathesis.Case, kwargs: Any) -> None:
    target.prepare(case, sent[case.operation.label])
    sent[case.operation.label] += 1


@schemathesis.hook
def after_call(context: Any, case: schemathesis.Case, response: schemathesis.Response) -> None:
    if response.status_code < 400:
        succeeded.add(case.operation.label)


def run(document_path: str, paths: str) -> bool:
    """Tests the document's operations whose path matches, and reports whether all passed."""
    document = requests.get(server.URL + document_path).json()
    stages: list[dict[str, Any]] = [{} for _ in STAGES]
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            label = f"{method.upper()} {path}"
            if re.match(paths, path) and re.search("".join(sys.argv[1:2]), label) and not EXCLUDED.match(label):
                stage = max(n for n, pattern in enumerate(STAGES) if re.search(pattern, label))
                stages[stage].setdefault(path, {})[method] = operation
    passed = True
    for selected in filter(None, stages):
        Path("openapi.json").write_text(json.dumps({**document, "paths": selected}))
        try:
            schemathesis.cli.schemathesis.main(["run", "openapi.json", "--url", server.URL])
        except SystemExit as result:
            passed = passed and not result.code
    return passed


def main() -> int:
    global target
    results = []
    with tempfile.TemporaryDirectory() as folder, server.running(Path(folder)) as credentials:
        os.chdir(folder)
        Path("schemathesis.toml").write_text(CONFIG)
        operator = credentials["operator_key"]

        key, _ = server.create_cluster(operator, "queues")
        target = Target(server.bearer(key), server.create_messages(key))
        results.append(run("/openapi.json", "/"))

        key, ids = server.create_cluster(operator, "console")
        server.create_messages(key)
        target = Target({**server.login(credentials), "X-Queen-Act-Cluster": "console"}, ids)
        results.append(run(server.ADMIN + "/openapi.json", "/api/console|/auth"))

        key, ids = server.create_cluster(operator, "operated")
        server.create_messages(key)
        target = Target(server.bearer(operator), ids)
        results.append(run(server.ADMIN + "/openapi.json", server.ADMIN))
    print(f"{sent.total()} requests to {len(sent)} operations. Only the errors of these were checked:")
    print(*sorted(sent.keys() - succeeded), sep="\n")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
