"""A pytest plugin that leaves out the tests in exclusions.toml, avoids a race in two others, and checks that enough pass."""

import os
import time
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from celery.signals import task_received

EXCLUSIONS = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())
EXCLUDED_FILES = EXCLUSIONS.pop("files")
SUITE = "t/integration/"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--min-passed", type=int, default=0, help="fail if fewer tests pass; ignored with -k")


def pytest_configure(config: pytest.Config) -> None:
    for name in EXCLUDED_FILES:
        if not Path(SUITE, name).exists():
            raise pytest.UsageError(f"exclusions.toml: {name} matches no file")
    config.option.ignore = [SUITE + name for name in EXCLUDED_FILES]


def applies(section: str) -> bool:
    return {
        "always": True,
        "queengate-broker": "queengate+" in os.environ["TEST_BROKER"],
        "queengate-backend": "queengate+" in os.environ["TEST_BACKEND"],
    }[section]


@pytest.hookimpl(tryfirst=True)  # before -k removes tests
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tests = {item.nodeid.removeprefix(SUITE): item for item in items}
    for section in filter(applies, EXCLUSIONS):
        for name in EXCLUSIONS[section]:
            if name not in tests:
                raise pytest.UsageError(f"exclusions.toml: {name} matches no test")
            config.hook.pytest_deselected(items=[tests.pop(name)])
    # These run last, because they create workers in this process, after which Celery refuses to wait for a result.
    items[:] = sorted(tests.values(), key=lambda item: item.name.startswith("test_django_fixup"))


@pytest.fixture(autouse=True)
def receive_after_delay_returns(request: pytest.FixtureRequest) -> Iterator[None]:
    """Two tests clear a flag after delay() returns, but a waiting worker can receive the task and set the flag before that."""
    def pause(**_: object) -> None:
        time.sleep(0.5)

    if request.node.name.startswith("test_replaced_task_nesting_level_"):
        task_received.connect(pause)
    yield
    task_received.disconnect(pause)


def pytest_sessionfinish(session: pytest.Session) -> None:
    options = session.config.option
    reporter = session.config.pluginmanager.getplugin("terminalreporter")
    passed = len(reporter.stats.get("passed", ()))
    if passed < options.min_passed and not options.keyword:
        reporter.write_line(f"\nonly {passed} tests passed; want at least {options.min_passed}")
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
