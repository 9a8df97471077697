"""Tests `ticketing.otel` spans using a real server and an OpenTelemetry exporter."""

import asyncio

import pytest
import ticketing
import ticketing.sync
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import StatusCode
from ticketing import otel
from ticketing_server.testing import ServerThread
from waiting import LONG, assert_empty, revoke

EXPORTER = InMemorySpanExporter()
trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(SimpleSpanProcessor(EXPORTER))  # type: ignore[attr-defined]
tracer = trace.get_tracer("test")


@pytest.fixture(autouse=True)
def _no_spans() -> None:
    EXPORTER.clear()


def spans() -> dict[str, ReadableSpan]:
    """Return the recorded spans, keyed by name."""
    found = EXPORTER.get_finished_spans()
    assert len({span.name for span in found}) == len(found)
    return {span.name: span for span in found}


def assert_traced(keys: tuple[str, ...], token: int) -> None:
    """Check the spans recorded while acquiring `keys` and doing work under the lock."""
    found = spans()
    outer, acquired, held, inner = (
        found[name] for name in ("outer", "ticketing acquire", "ticketing hold", "inner")
    )
    assert outer.context is not None
    assert held.context is not None
    for span in (acquired, held):
        assert span.parent is not None
        assert span.parent.span_id == outer.context.span_id
        assert span.attributes == {"ticketing.keys": keys, "ticketing.token": token}
        assert span.status.status_code is StatusCode.UNSET
    assert inner.parent is not None
    assert inner.parent.span_id == held.context.span_id
    assert acquired.end_time is not None
    assert held.start_time is not None
    assert acquired.end_time <= held.start_time


def test_an_asyncio_acquire_is_traced(server: ServerThread) -> None:
    async def main() -> int:
        async with ticketing.connect(server.url) as client:
            with tracer.start_as_current_span("outer"):
                async with otel.acquire(client, "a", lease=10) as ticket:
                    with tracer.start_as_current_span("inner"):
                        return ticket.token

    assert_traced(("a",), asyncio.run(main()))
    assert_empty(server)


def test_a_blocking_acquire_of_a_set_is_traced(server: ServerThread) -> None:
    with (
        ticketing.sync.connect(server.url) as client,
        tracer.start_as_current_span("outer"),
        otel.acquire_sync(client, "a", b"b") as ticket,
        tracer.start_as_current_span("inner"),
    ):
        token = ticket.token
    assert_traced(("a", "b"), token)
    assert_empty(server)


def test_a_list_as_a_key_is_refused_by_the_client(server: ServerThread) -> None:
    with (
        ticketing.sync.connect(server.url) as client,
        pytest.raises(ticketing.InvalidArgumentError, match=r"str or bytes \(got list\)"),
        otel.acquire_sync(client, ["a", "b"]),  # type: ignore[arg-type]
    ):
        pytest.fail("a list is no key")


def test_a_timeout_is_an_error_of_the_first_span(server: ServerThread) -> None:
    async def main() -> None:
        async with ticketing.connect(server.url) as client, client.acquire("a"):
            with pytest.raises(ticketing.WaitTimeoutError):
                async with otel.acquire(client, "a", wait_timeout=0.01):
                    pytest.fail("somebody else holds the key")

    asyncio.run(main())
    (span,) = spans().values()
    assert span.name == "ticketing acquire"
    assert span.status.status_code is StatusCode.ERROR


def test_a_lost_ticket_is_an_error_of_the_second_span(server: ServerThread) -> None:
    async def main() -> None:
        async with ticketing.connect(server.url) as client, otel.acquire(client, "a") as ticket:
            revoke(server, "a", ticket.token)
            await asyncio.sleep(LONG)  # The loss cancels the block.

    with pytest.raises(ticketing.LostError):
        asyncio.run(main())
    found = spans()
    assert found["ticketing acquire"].status.status_code is StatusCode.UNSET
    assert found["ticketing hold"].status.status_code is StatusCode.ERROR


def test_limits_are_passed_on(server: ServerThread) -> None:
    async def main() -> None:
        async with ticketing.connect(server.url) as client, otel.acquire(client, "a", limit=2):
            with ticketing.sync.connect(server.url) as other:
                with otel.acquire_sync(other, "a", shared=True):
                    assert [holder.limit for holder in other.inspect("a").holders] == [2, None]
                with (
                    pytest.raises(ticketing.InvalidArgumentError, match="exclusive"),
                    otel.acquire_sync(other, "b", "c", limit=2),
                ):
                    pass

    asyncio.run(main())


def test_an_interrupt_between_the_spans_releases_the_ticket(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REQ-STOP-CLEAN: an exporter may block, so Ctrl-C can well arrive in it."""

    def interrupt(_spans: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(EXPORTER, "export", interrupt)
    with ticketing.sync.connect(server.url) as client:
        with pytest.raises(KeyboardInterrupt), otel.acquire_sync(client, "a"):
            pytest.fail("the block began")
        assert client.inspect("a").holder_count == 0
