"""Rules for the package's source, from docs/design/sdks.md."""

import ast
import graphlib
import unittest
from pathlib import Path

import queengate
from queengate._lease import Lease

MODULES = {file.stem: list(ast.walk(ast.parse(file.read_text()))) for file in Path(queengate.__file__).parent.glob("*.py")}


def imports(nodes):
    """Yields the package's modules that are imported anywhere, even in a function or only for types."""
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and node.level:
            yield from (node.module or (alias.name if alias.name in MODULES else "__init__") for alias in node.names)


def attributes_outside(owner):
    return [(f"{name}.py:{node.lineno}", node) for name, nodes in MODULES.items() if name != owner
            for node in nodes if isinstance(node, ast.Attribute)]


class StructureTest(unittest.TestCase):
    def test_imports_form_no_cycle(self):
        graph = {name: set(imports(nodes)) for name, nodes in MODULES.items()}
        self.assertIn("_worker", graph["_consumer"])
        graphlib.TopologicalSorter(graph).prepare()

    def test_only_its_own_module_changes_a_lease(self):
        fields = vars(Lease([], 0, None))
        self.assertEqual([place for place, node in attributes_outside("_lease")
                          if node.attr in fields and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) != "self"], [])

    def test_no_module_uses_a_clock_that_tests_can_freeze(self):
        self.assertEqual([place for place, node in attributes_outside("_clock")
                          if node.attr in ("monotonic", "call_later", "call_at", "wait_for", "timeout")
                          and ast.unparse(node.value).endswith(("time", "loop", "loop()", "asyncio"))], [])
