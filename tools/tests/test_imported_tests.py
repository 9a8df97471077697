"""Tests the check that no module imports a test module or a conftest."""

import pytest

from tools.lint.imported_tests import problems


def problems_of(source, folder):
    (folder / "test_locks.py").touch()
    (folder / "user.py").write_text(source)
    return list(problems(folder, ["test_locks.py", "user.py"]))


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("import test_locks", "test_locks"),
        ("import tests.test_locks as locks", "test_locks"),
        ("from tests.test_locks import *", "test_locks"),
        ("from . import rig, test_locks", "test_locks"),
        ("def late(): from conftest import LONG", "conftest"),
    ],
)
def test_each_form_of_import_is_reported(source, name, tmp_path):
    (problem,) = problems_of(source, tmp_path)
    assert problem.startswith(f"user.py:1 imports {name};")


def test_the_tests_of_another_project_may_be_imported(tmp_path):
    assert problems_of("from tooz.tests import test_coordination", tmp_path) == []
