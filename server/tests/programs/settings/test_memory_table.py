"""Checks that the manual's table of limits is up to date."""

from tests.programs.marks import only_ticketingd
from tools.generate.memory_table import ADVICE, PAGE, page


@only_ticketingd("The table has its limits.")
def test_the_manual_has_the_limits_that_the_server_derives(program: list[str]) -> None:
    assert PAGE.read_text("utf-8") == page(*program), ADVICE
