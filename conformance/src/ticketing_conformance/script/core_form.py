"""Reduces a case to what the core rules demand (see "Core cases" in CASES.md)."""

from dataclasses import replace

from ticketing_conformance.script.cases import Case, Expectation, Field, Step

CORE_FLAG = "core"
OPTIONAL_FLAG = "optional"
_IGNORED_CONDITIONS = ("text", "took_ms", "elapsed_ms")
_IGNORED_OPTIONS = ("connect_for_ms",)
# Which of these errors ends a call depends on the client's retry policy.
_KINDS_OF_GIVING_UP = ("auth", "connection", "timeout")
_CALL_HAS_ENDED = Field("kind", "!=", "pending")


def core_form(case: Case) -> Case:
    """Return the case without its checks of wording, time limits and retry policy."""
    return replace(case, steps=_steps(case.steps), is_core_form=True)


def _steps(steps: tuple[Step, ...]) -> tuple[Step, ...]:
    return tuple(
        replace(
            step,
            fields=tuple(item for item in step.fields if item.name not in _IGNORED_OPTIONS),
            expected=tuple(_expectation(expected) for expected in step.expected),
            block=_steps(step.block),
        )
        for step in steps
        if not step.is_official
    )


def _expectation(expected: Expectation) -> Expectation:
    conditions = (
        _CALL_HAS_ENDED if item.name == "kind" and item.value in _KINDS_OF_GIVING_UP else item
        for item in expected.fields
        if item.name not in _IGNORED_CONDITIONS
    )
    return Expectation(expected.status, tuple(conditions))
