"""Finds `queengate` and `queenctl`, and downloads them. The TypeScript SDK uses the same cache."""

import hashlib
import json
import os
import platform
import shutil
import uuid
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import urlopen

_INDEX_TIMEOUT = 5
_DOWNLOAD_TIMEOUT = 60  # without progress
_GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def find_program(name: str, gateway: str | None) -> str:
    """Returns the path of a program: the one on PATH, or else a cached download from the gateway."""
    if installed := shutil.which(name):
        return installed
    if not gateway:
        raise RuntimeError(f"{name} is not on PATH: install it, or set download_from to the URL of your gateway")
    address = urlsplit(gateway)
    if address.scheme not in ("http", "https"):
        raise RuntimeError("download_from must be a URL, such as https://queues.example.com")

    system, machine = platform.system().lower(), platform.machine().lower()
    machine = _GO_ARCHITECTURES.get(machine, machine)
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    path = cache / "queengate" / address.netloc / f"{system}-{machine}" / name
    downloads = f"{gateway.rstrip('/')}/sdk/"
    try:
        index = json.loads(_get(downloads, _INDEX_TIMEOUT))
    except (RuntimeError, ValueError):
        if path.exists():  # tests also run offline
            return str(path)
        raise

    member = "server" if name == "queengate" else f"queenctl-{system}-{machine}"
    if index.get(f"{member}Platform") != f"{system}/{machine}":
        hint = "to set gateway.offer_server" if member == "server" and member not in index else "for a build to put on PATH"
        raise RuntimeError(f"{downloads} offers no {name} for {system}/{machine}: ask your operator {hint}")
    _update(path, downloads + index[member], index.get(f"{member}Sha256"))
    return str(path)


def _update(path: Path, url: str, checksum: str | None) -> None:
    import fcntl  # Windows lacks it, and must be able to import test_message

    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    # Tests may run in parallel processes, and a gateway allows few downloads.
    with open(path.with_suffix(".flock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if path.exists() and hashlib.sha256(path.read_bytes()).hexdigest() == checksum:
            return
        program = _get(url, _DOWNLOAD_TIMEOUT)
        if hashlib.sha256(program).hexdigest() != checksum:
            raise RuntimeError(f"{url} does not match its checksum, so it was discarded")
        draft = path.with_suffix(f".{uuid.uuid4()}")
        draft.write_bytes(program)
        draft.chmod(0o755)
        draft.replace(path)


def _get(url: str, timeout: float) -> bytes:
    try:
        with urlopen(url, timeout=timeout) as response:
            return bytes(response.read())
    except HTTPError as error:
        raise RuntimeError(f"cannot download {url}: status {error.code}: {error.read(500).decode(errors='replace')}") from None
    except (OSError, HTTPException) as error:
        raise RuntimeError(f"cannot download {url}: {error}") from None
