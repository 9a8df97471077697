"""Checks that `import ticketing.sync as ticketing` gives a program every name that it needs."""

import pytest
import ticketing
import ticketing.sync

OWN = {"Client", "ClientLike", "SharingClientLike", "Ticket", "TicketLike", "connect"}
SHARED = {*ticketing.__all__, "errors", "events"} - OWN - {"Acquisition", "sync"}


@pytest.mark.parametrize("name", sorted(SHARED))
def test_the_blocking_module_has_the_names_that_both_clients_share(name: str) -> None:
    assert name in dir(ticketing.sync)
    assert getattr(ticketing.sync, name) is getattr(ticketing, name)


def test_a_star_import_shadows_none_of_the_programs_errors_or_events() -> None:
    assert set(ticketing.sync.__all__) == OWN | {"FOREVER", "TlsOptions"}
