"""The tools' argument parser. An option that is repeated with another value is refused, unless it collects values."""

import argparse
from collections.abc import Sequence
from functools import partial
from typing import Any


class Parser(argparse.ArgumentParser):
    """It parses one command line. Options of `parents` are checked if those are of this class too."""

    def __init__(self, *arguments: Any, given: dict[str, Any] | None = None, **options: Any) -> None:
        """
        Args:
            given: the values so far, which a parser shares with those of its subcommands.
        """
        super().__init__(*arguments, **options)
        self.given = {} if given is None else given
        self.register("action", None, _Once)

    def add_subparsers(self, **options: Any) -> "argparse._SubParsersAction[Any]":
        options["parser_class"] = partial(Parser, given=self.given)
        return super().add_subparsers(**options)


class _Once(argparse.Action):
    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: str | Sequence[Any] | None,
        option_string: str | None = None,
    ) -> None:
        assert isinstance(parser, Parser)
        if option_string is not None and parser.given.setdefault(self.dest, values) != values:
            raise argparse.ArgumentError(self, "is given twice with different values; give it once")
        setattr(namespace, self.dest, values)
