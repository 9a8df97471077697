"""The marker that links tests to the requirements in the spec."""

import pytest


def requirement(*ids: str) -> pytest.MarkDecorator:
    """Mark a test with the ids (`REQ-…`) of the requirements that it covers."""
    return pytest.mark.requirement(*ids)
