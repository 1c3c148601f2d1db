"""Lists of effects. See docs/spec/governance.md."""

from collections.abc import Iterable

from ._canonical import Object


def normalized(effects: Iterable[Object]) -> list[Object]:
    """Returns effects sorted and distinct, as a proof needs them. The region reports those that are not valid."""
    by_rank = {}
    for effect in effects:
        labels = effect.get("labels", [])
        if isinstance(labels, str):
            raise TypeError(f"effect labels must be a list: use [{labels!r}]")
        labels = sorted(set(labels))

        kinds = [str(effect.get(name)) for name in ("does", "what", "where")]
        flags = [bool(effect.get(name)) for name in ("whole", "lost", "origin")]
        by_rank[(*kinds, *flags, *labels)] = (effect | {"labels": labels}) if labels else effect

    return [by_rank[rank] for rank in sorted(by_rank)]
