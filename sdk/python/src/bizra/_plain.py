"""Converts any Python value to JSON that still shows its content to the guard."""

import dataclasses
import datetime
import enum
import inspect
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


def as_validated(written: Any, validate: Callable[[], Any]) -> Any:
    """Returns the arguments that a tool gets if the model writes these. `validate` returns the Pydantic model of its parameters.

    They have the schema's defaults and conversions, and no names that it ignores, so that every spelling has the same key.
    """
    try:
        return given_fields(validate(), written)
    except Exception:  # the framework reports invalid arguments itself
        return written


def given_fields(model: Any, written: Any) -> dict[str, Any]:
    """Returns the fields of a Pydantic model by name. It omits defaults that a function made, which differ in each attempt."""
    fields = {}
    for name, field in type(model).model_fields.items():
        if name in model.__pydantic_fields_set__ or not _has_computed_default(field):
            alias = field.validation_alias
            fields[name] = as_given(vars(model).get(name), _member(written, alias if isinstance(alias, str) else name))
    return _with_extras(fields, as_given(model.__pydantic_extra__ or {}, written))


def as_given(value: Any, written: Any) -> Any:
    """Returns a validated value without generated defaults or masks. `written` is what the model wrote for it, or None."""
    if getattr(value, "__pydantic_root_model__", False):
        return as_given(value.root, written)
    if hasattr(type(value), "model_fields"):
        return _with_aliases(value, given_fields(value, written))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = _dataclass_fields(value, written)
    if isinstance(value, dict):
        return {name: as_given(member, _member(written, name)) for name, member in value.items()}
    if isinstance(value, list | tuple):
        items = written if isinstance(written, list) and len(written) == len(value) else [None] * len(value)
        return list(map(as_given, value, items, strict=True))
    if hasattr(type(value), "get_secret_value"):  # its text is a row of asterisks
        return value.get_secret_value()
    return written if isinstance(value, Iterator) and written is not None else value


def _dataclass_fields(instance: Any, written: Any) -> object:
    fields = {field.name: field for field in dataclasses.fields(instance)}

    # A dataclass doesn't know which fields were set. Another name may be the alias of any, or an InitVar.
    if not isinstance(written, dict) or written.keys() - fields.keys():
        return content(instance)
    names = [name for name, field in fields.items() if name in written or not _has_computed_default(field)]
    return {name: getattr(instance, name) for name in names}


def without_generated(arguments: dict[str, Any], function: Callable[..., Any], written: Collection[str]) -> dict[str, Any]:
    """Leaves out the arguments that the model has not written, and that a parameter's `Field` has generated."""
    generated = set()
    for name, parameter in inspect.signature(function).parameters.items():
        for field in [parameter.default, *getattr(parameter.annotation, "__metadata__", ())]:
            alias = getattr(field, "validation_alias", None) or name
            if _has_computed_default(field) and isinstance(alias, str) and alias not in written:
                generated.add(name)
    return {name: value for name, value in arguments.items() if name in written or name not in generated}


def _has_computed_default(field: object) -> bool:
    factory = getattr(field, "default_factory", None)
    return callable(factory) and not isinstance(factory, type)  # such as `list`


def _member(written: Any, name: object) -> Any:
    return written.get(name) if isinstance(written, dict) else None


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
    return _with_aliases(model, _with_extras(dict(vars(model)), model.model_extra or {}))


def _with_extras(fields: dict[str, Any], extras: dict[str, Any]) -> dict[str, Any]:
    """Adds the values that belong to no field.

    One may have the name of a field with an alias. The tool can read either, so both are kept, and no rule compares just one.
    """
    return fields | {name: [fields[name], value] if name in fields else value for name, value in extras.items()}


def _with_aliases(model: Any, fields: dict[str, Any]) -> dict[str, Any]:
    aliases = {name: field.validation_alias for name, field in type(model).model_fields.items()}
    for name, alias in aliases.items():
        if isinstance(alias, str) and name in fields and alias not in fields:
            fields[alias] = fields.pop(name)
    return fields
