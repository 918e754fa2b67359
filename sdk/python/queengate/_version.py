"""The SDK's version. A test compares it with that of pyproject.toml."""

__version__ = "0.12.0"
