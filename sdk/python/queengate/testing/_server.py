"""A private server. `queengate test-server` prints a line when it is ready, and a cluster for each line of input."""

import atexit
import contextlib
import json
import os
import subprocess
import tempfile
import threading
from typing import Self

from .._blocking import Queengate
from ._program import find_program

_MAX_ERROR_LENGTH = 8192


class Cluster(Queengate):
    """A client of a cluster that no other test uses. For asyncio, pass its `url` and `key` to AsyncQueengate."""

    def __init__(self, url: str, key: str, keys: dict[str, str]) -> None:
        super().__init__(url, key)
        self.url = url
        self.key = key
        self.keys = keys
        """The secrets of the keys in the configuration file, by name."""


class Server:
    """A running server. Get one from `start_server`. Threads may share it."""

    def __init__(self, command: list[str]) -> None:
        self._program = command[0]
        self._lock = threading.Lock()
        self._errors = tempfile.TemporaryFile("a+")
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors, bufsize=0)
        self._owner = os.getpid()
        atexit.register(self.stop)
        try:
            self._read_line()
        except BaseException:
            self.stop()
            raise

    def new_cluster(self) -> Cluster:
        """Creates a cluster, and returns its client."""
        assert self._process.stdin
        with self._lock:
            if self._process.stdin.closed:
                raise RuntimeError("the test server has stopped")
            with contextlib.suppress(BrokenPipeError):  # the end of the output reports that it has stopped
                self._process.stdin.write(b"\n")
            line = json.loads(self._read_line())
        return Cluster(line["url"], line["key"], line["keys"])

    def stop(self) -> None:
        """Stops the server and deletes its data. That also happens when this process ends."""
        if os.getpid() != self._owner:  # a forked child must leave its parent's server running
            return
        with self._process:  # closes the pipes, and waits
            self._process.terminate()
        self._errors.close()

    def _read_line(self) -> bytes:
        assert self._process.stdout
        if line := self._process.stdout.readline():
            return line
        self._process.wait()
        self._errors.seek(0)
        errors = self._errors.read()[-_MAX_ERROR_LENGTH:].strip()
        if 'no command "test-server"' in errors:
            raise RuntimeError(f"{self._program} is older than 0.12.0; upgrade it")
        raise RuntimeError(errors or "the test server has stopped")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.stop()


def start_server(*, config: str | os.PathLike[str] | None = None, download_from: str | None = None) -> Server:
    """Starts a private Queengate in a temporary folder. It needs PostgreSQL's programs, or QUEENGATE_POSTGRES_DSN.

    `config` is the path of a file for `queenctl apply`, which is applied to each cluster. Its `members` are ignored.
    `download_from` is the URL of a gateway. `queengate` and `queenctl` are downloaded from it, unless they are on PATH.
    """
    command = [find_program("queengate", download_from), "test-server"]
    if config:
        command += ["--apply", os.fspath(config), "--queenctl", find_program("queenctl", download_from)]
    return Server(command)
