"""Helpers for an application's tests. Their guide is at /docs/guides/testing-applications on your gateway."""

from ._message import AsyncTestMessage, TestMessage, async_test_message, test_message
from ._server import Cluster, Server, start_server

__all__ = ["start_server", "Server", "Cluster", "test_message", "TestMessage", "async_test_message", "AsyncTestMessage"]
