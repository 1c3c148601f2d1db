"""Converts any Python value to JSON that still shows its content to the guard."""

import datetime
import enum
import json
import math
import numbers
import types
from collections.abc import Callable, Collection, Iterator, Mapping, Set
from decimal import Decimal
from typing import Any

VALUES_MAX = 1_000_000  # an object may refer to most of the program
DEPTH_MAX = 20  # the guard refuses much deeper JSON, so the rest becomes text


def plain(root: object, *, exact: bool = True) -> Any:
    """Returns the same result for equal values in every process, because an approval is for exact arguments.

    It raises ValueError for a number that a rule would have to round. Without `exact`, such a number becomes text.
    """
    count = 0

    def convert(value: Any, parents: tuple[int, ...]) -> Any:
        nonlocal count
        if (count := count + 1) > VALUES_MAX:
            raise ValueError(f"input has more than {VALUES_MAX} values")
        if isinstance(value, enum.Enum):
            value = value.value
        if type(value).__module__ == "numpy" and hasattr(value, "tolist"):
            value = value.astype(str).tolist() if value.dtype.kind in "mM" else value.tolist()  # a time is no integer
        if isinstance(value, Decimal | numbers.Real) and not isinstance(value, int | float):
            value = number(value, exact)
        if value is None or isinstance(value, int | float):
            return value if not value or (abs(value) <= 2**63 if isinstance(value, int) else math.isfinite(value)) else str(value)
        if isinstance(value, str):
            value = value.encode(errors="backslashreplace")
        if isinstance(value, bytes | bytearray | memoryview):
            return bytes(value).decode(errors="backslashreplace")
        if id(value) in parents:
            return "<cycle>"
        inner = (*parents, id(value))
        if isinstance(value, Mapping):
            pairs = [[convert(k, inner), convert(v, inner)] for k, v in value.items()]
            result: Any = {k if isinstance(k, str) else json.dumps(k): v for k, v in pairs}
            result = result if len(result) == len(pairs) else pairs  # the key 1 must not hide the key "1"
        elif isinstance(value, Collection):
            result = [convert(item, inner) for item in value]
            result = sorted(result, key=json.dumps) if isinstance(value, Set) else result
        else:
            result = convert(content(value), inner)
        return json.dumps(result, ensure_ascii=False) if len(parents) == DEPTH_MAX and not isinstance(result, str) else result

    return convert(root, ())


def number(value: Any, exact: bool) -> int | float | str:
    """Returns a Decimal, a Fraction or the like as the JSON number with the same digits."""
    try:
        nearest = float(value)
    except (OverflowError, ValueError):
        nearest = math.nan

    if math.isfinite(nearest):
        if abs(nearest) <= 2**63 and value == int(value):
            return int(value)
        if value == Decimal(repr(nearest)):
            return nearest
    if exact:
        raise ValueError(f"rules cannot compare the number {str(value)[:60]} exactly: use a finite number of up to 15 digits")
    return str(value)


def as_validated(arguments: Any, validate: Callable[[], object]) -> Any:
    """Returns the model's arguments, with each string that the tool's schema turns into a number or a bool replaced by that.

    Everything else stays as the model wrote it. A default from a factory would give each attempt another approval id.
    """

    def merge(written: Any, parsed: Any) -> Any:
        if hasattr(type(parsed), "model_fields") or hasattr(type(parsed), "__dataclass_fields__"):
            return merge(written, content(parsed))
        if isinstance(written, str) and isinstance(parsed, Decimal | numbers.Real):
            return parsed
        if isinstance(written, dict) and isinstance(parsed, Mapping):
            return {name: merge(value, parsed.get(name)) for name, value in written.items()}
        if isinstance(written, list) and isinstance(parsed, list | tuple) and len(written) == len(parsed):
            return list(map(merge, written, parsed))
        return written

    try:
        return merge(arguments, validate())
    except Exception:  # the framework reports invalid arguments itself
        return arguments


def content(value: Any) -> object:
    """Returns the fields of an object, or its text. It avoids `repr` and `model_dump`, which may leave fields out."""
    kind: Any = type(value)
    if isinstance(value, Iterator | types.ModuleType | types.FunctionType | types.MethodType | type):
        return f"<{getattr(value, '__name__', kind.__name__)}>"  # reading an iterator would take its items from the tool
    if hasattr(kind, "model_fields"):
        return fields_of_model(value)
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if kind.__str__ is not object.__str__ and not hasattr(kind, "__dataclass_fields__"):
        return str(value)  # a path, a UUID
    slots = [name for base in kind.__mro__ for name, slot in vars(base).items() if isinstance(slot, types.MemberDescriptorType)]
    fields = {name: getattr(value, name, None) for name in slots} | getattr(value, "__dict__", {})
    return fields or (f"<{kind.__name__}>" if kind.__repr__ is object.__repr__ else repr(value))


def fields_of_model(model: Any) -> object:
    """Returns the fields of a Pydantic model under the names that its schema has."""
    if getattr(model, "__pydantic_root_model__", False):
        return model.root

    aliases = {name: field.validation_alias for name, field in type(model).model_fields.items()}
    fields = {**vars(model), **(model.model_extra or {})}
    for name, alias in aliases.items():
        if isinstance(alias, str) and name in fields and alias not in fields:
            fields[alias] = fields.pop(name)
    return fields
