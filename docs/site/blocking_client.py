"""A Griffe extension that shows the real signatures and docstrings of the blocking client.

Griffe reads only the source. It would show some handwritten wrappers of `streamlog.client.sync` with
`*args, **kwargs`, and would miss the docstrings that they take from the asyncio client at run time.
"""

from __future__ import annotations

import inspect
from typing import Any

import griffe

from streamlog.client import sync


class BlockingClient(griffe.Extension):
    """Gives each wrapper the parameters of the method that it wraps, and its derived docstring."""

    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        """Complete the blocking classes after the whole package has been read."""
        if pkg.name != "streamlog":
            return
        for name in sync.__all__:
            documented = pkg[f"client.sync.{name}"]
            for method, wrapper in vars(getattr(sync, name)).items():
                wrapped = inspect.unwrap(wrapper)
                if not inspect.isfunction(wrapped):
                    continue
                if wrapped.__module__ != sync.__name__:
                    module = wrapped.__module__.removeprefix("streamlog.")
                    original = pkg[f"{module}.{wrapped.__qualname__}"]
                    written = documented.members[method]
                    function = griffe.Function(
                        method,
                        parameters=original.parameters,
                        returns=written.returns if written.is_function else original.returns,
                        lineno=written.lineno,
                    )
                    documented.set_member(method, function)
                function = documented.members[method]
                if not method.startswith("_") and function.docstring is None:
                    summary = (inspect.getdoc(wrapper) or "").partition("\n\n")[0]
                    link = f"[`{name}.{method}`][streamlog.client.{name}.{method}]"
                    text = f"{summary}\n\nThe asyncio client's {link} has the details."
                    function.docstring = griffe.Docstring(text, parent=function)
