"""Tests the console in a real browser, against servers with active clients."""

import re
from pathlib import Path
from struct import pack
from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually
from ticketing_server.driver.logger import escape, readable
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.console.browser_page import (
    BrowserPage,
    faults,
    patient_server,
    rows,
    same_page,
    sync_api,
)
from tests.programs.console.console_api import SECRET
from tests.programs.locks_in_use import locks_in_use
from tests.programs.servers import CONSOLE, Server, running_cluster, state

pytestmark = pytest.mark.slow

EVIL_KEY = b"<img src=x onerror=document.title='owned'>"
EVIL_LABEL = "<script>document.title='owned'</script>;go/1"
SHARED_KEY = "orders/42"
HOLDER_NAMES = ["請求 サービス", "<img src=x>\u202e\u00adx", "שירות חיוב", "müller-café"]
HELD, WAITERS = 10_000, 1_000
PAGE_PIXELS_MAX = 6_500

KNOWS_ITS_PLACE = """() => {
    const text = (name) => document.querySelector(name).innerText;
    const canEnd = document.querySelector("[data-do=release]") !== null;
    if (text("#node").endsWith("leader")) return text(".holder").includes("holder-2") && canEnd;
    return text("#notices").includes("Only the leader knows") && !canEnd
        && text(".holder").includes("client ") && !text("main").includes("disconnected");
}"""
"""Checks that the page's content is correct for a leader or a follower.

Only the leader knows the clients' names. A follower's page must explain this, and must not show any
client as disconnected. The node's role can change at any time, so the script reads it from the
page.
"""
READ_OUT = """() => [...document.querySelectorAll("[role=status]")].map((region) => {
    const copy = region.cloneNode(true);
    for (const silent of copy.querySelectorAll("[aria-live=off]")) silent.remove();
    return copy.textContent;
}).join("")"""
"""Returns the text of the page's ARIA live regions.

Screen readers announce this text whenever it changes.
"""


@same_page
def test_every_node_shows_all_keys_and_queues(
    program: list[str], browser: Any, secret_file: str
) -> None:
    held = {f"orders/{number}": f"holder-{number % 5}" for number in range(HELD)}
    # 700 waiters queue for the same key. The rest each wait for a different key.
    keys = [42] * 700 + [1_000 + number for number in range(WAITERS - 700)]
    waiting = [(f"waiter-{at % 5}", f"orders/{key}") for at, key in enumerate(keys)]
    with (
        running_cluster(program, http_host="localhost", admin_secret_file=secret_file) as cluster,
        locks_in_use(cluster.url, held, waiting),
    ):
        filled = max(state(node)[0] for node in cluster.nodes)
        eventually(
            lambda: min(state(node)[0] for node in cluster.nodes) >= filled,
            "the followers catch up",
        )
        for slot, node in enumerate(cluster.nodes):
            schemes = ("dark", "light") if slot % 2 else ("light", "dark")
            for width, scheme in zip((1440, 375), schemes, strict=True):
                opened = BrowserPage(browser, node.http_url, width, scheme)
                check_views(opened, has_axe=slot == cluster.leader())
                opened.close()


def check_views(opened: BrowserPage, *, has_axe: bool) -> None:
    page = opened.show("")
    sync_api.expect(page.locator("#view h1")).to_contain_text("All 3 nodes are up")
    assert "700" in rows(page)["orders/42"]
    check_form(page, has_axe=True)
    page = opened.show("keys")
    shown = rows(page)
    assert len(shown) == 50
    assert [key for key, text in shown.items() if "700" in text.split()] == ["orders/42"]
    # All other keys shown have exactly one waiter.
    assert all(re.search(r"\b1\b", text) for key, text in shown.items() if key != "orders/42")
    sync_api.expect(page.locator(".count")).to_contain_text("10,000 keys")
    sync_api.expect(page.locator(".pager")).to_contain_text("1–50 of 10,000")
    check_form(page, has_axe=False)
    page.get_by_role("button", name="Next").click()
    sync_api.expect(page.locator(".pager")).to_contain_text("51–100 of 10,000")
    assert not set(shown) & set(rows(page))
    page.get_by_label("Search keys").fill("orders/9876")
    sync_api.expect(page.locator(".count")).to_contain_text("1 key with")
    assert list(rows(page)) == ["orders/9876"]
    check_form(page, has_axe=has_axe)
    page = opened.show("keys/orders%2F42")
    sync_api.expect(page.locator("#view h1")).to_have_text("orders/42")
    sync_api.expect(page.locator("#view")).to_contain_text("Queue of 700 waiters")
    assert len(rows(page)) == 100
    page.wait_for_function(KNOWS_ITS_PLACE)
    check_form(page, has_axe=has_axe)
    page = opened.show("cluster")
    assert len(rows(page)) == 3
    check_form(page, has_axe=has_axe)


def check_form(page: Any, *, has_axe: bool) -> None:
    """Check that a view fits the screen and, if `has_axe` is true, passes axe's checks."""
    wider, height = page.evaluate(
        "[document.body.scrollWidth - innerWidth, document.body.scrollHeight]"
    )
    assert wider <= 0, f"{page.title()} is wider than the screen"
    assert height <= PAGE_PIXELS_MAX, f"{page.title()} is {height} pixels tall"
    if has_axe:
        assert faults(page) == []


def test_the_holder_of_a_key_is_found_and_released_in_three_clicks(
    program: list[str], browser: Any, secret_file: str
) -> None:
    held = {f"orders/{number}": f"holder-{number % 5}" for number in range(60)}
    waiting = [(f"waiter-{number % 5}", "orders/42") for number in range(10)]
    with (
        Server(program, **CONSOLE, admin_secret_file=secret_file) as server,
        locks_in_use(server.url, held, waiting),
    ):
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("")
        page.get_by_role("link", name="orders/42", exact=True).first.click()
        sync_api.expect(page.locator(".holder")).to_contain_text("holder-2")
        page.get_by_role("button", name="End ticket").click()
        assert faults(page) == []
        page.get_by_label("Reason").fill("it hangs")
        page.get_by_label("Secret").fill(SECRET)
        page.get_by_role("dialog").get_by_role("button", name="End ticket").click()
        sync_api.expect(page.locator(".holder")).to_contain_text("waiter-0")
        sync_api.expect(page.locator("#view")).to_contain_text("Queue of 9 waiters")
        opened.close()


@same_page
def test_only_the_first_page_of_a_queue_marks_the_next_waiter(
    program: list[str], browser: Any, secret_file: str
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address, client_id=1) as holder,
        PlainClient(server.address, client_id=2, label="waiter-2;rust/1") as waiter,
    ):
        holder.hold(b"orders/42")
        for _ in range(101):
            waiter.acquire(b"orders/42", wait_ms=c.WAIT_MS_FOREVER)
        waiter.ping()
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys/orders%2F42")
        dialog = page.get_by_role("dialog")
        page.get_by_role("button", name="End ticket").click()
        sync_api.expect(dialog).to_contain_text("waiter-2 is next in the queue.")
        dialog.get_by_role("button", name="Cancel").click()
        page.get_by_role("button", name="Next").click()
        sync_api.expect(page.locator(".pager")).to_contain_text("101–101 of 101")
        page.get_by_role("button", name="End ticket").click()
        sync_api.expect(dialog).to_contain_text("The queue has 101 waiters.")
        opened.close()


def test_keys_and_labels_stay_text(program: list[str], browser: Any) -> None:
    with patient_server(program) as server:
        holder = PlainClient(server.address, label=EVIL_LABEL, client_id=1)
        token = holder.hold(EVIL_KEY)
        waiter = PlainClient(server.address, label="waiter-2;rust/1", client_id=2)
        waiter.acquire(EVIL_KEY, wait_ms=c.WAIT_MS_FOREVER)
        waiter.ping()
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        page.get_by_role("link", name="onerror").click()
        sync_api.expect(page.locator(".holder")).to_contain_text(str(token))
        text = page.locator("main").inner_text()
        assert "<img src=x onerror=document.title='owned'>" in text
        assert "<script>document.title='owned'</script>" in text
        assert "owned" not in page.title() or "onerror" in page.title()
        assert page.locator("main img, main script").count() == 0
        holder.close()
        sync_api.expect(page.locator(".holder")).to_contain_text("disconnected")
        assert "<script>document.title='owned'</script>" in page.locator(".holder").inner_text()
        waiter.close()
        opened.close()


@same_page
def test_a_click_too_many_turns_only_one_page(program: list[str], browser: Any) -> None:
    with patient_server(program) as server, PlainClient(server.address) as holder:
        for number in range(120):
            holder.hold(b"key-%03d" % number)
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        pager = page.locator(".pager")
        # Click the button twice from JavaScript, so that both clicks happen before the server
        # responds.
        for name, script, expected in (
            ("Next", "button => { button.click(); button.click(); }", "51–100 of 120"),
            ("Previous", "button => button.click()", "1–50 of 120"),
            ("Next", "button => button.click()", "51–100 of 120"),
            ("Previous", "button => { button.click(); button.click(); }", "1–50 of 120"),
        ):
            page.get_by_role("button", name=name).evaluate(script)
            sync_api.expect(pager).to_contain_text(expected)
        opened.close()


@same_page
def test_skipping_to_the_content_keeps_the_view(program: list[str], browser: Any) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        page.locator(".skip").focus()
        page.keyboard.press("Enter")
        for _ in range(2):
            with page.expect_response("**/console/overview*"):
                pass
        assert page.title() == "Keys · Ticketing"
        assert page.evaluate("document.activeElement.id") == "main"
        opened.close()


@same_page
@pytest.mark.parametrize("view", ["", "keys"])
def test_an_old_list_of_keys_says_how_old_it_is(
    program: list[str], browser: Any, view: str
) -> None:
    def grow_old(route: Any) -> None:
        answer = route.fetch()
        route.fulfill(response=answer, json=answer.json() | {"age_s": 90})

    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.page.route(re.compile(r"/console/keys\?"), grow_old)
        page = opened.show(view)
        sync_api.expect(page.locator("#view")).to_contain_text("as of 1 min 30 s ago")
        assert page.evaluate(READ_OUT) == ""
        page.unroute_all(behavior="wait")
        opened.close()


@same_page
@pytest.mark.parametrize("key", ["orders/42", "100%"])
def test_a_link_to_a_key_may_be_decoded(program: list[str], browser: Any, key: str) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.page.goto(f"{server.http_url}/#/keys/{key}")
        sync_api.expect(opened.page.locator("#view h1")).to_have_text(key)
        opened.close()


@same_page
def test_says_that_the_server_does_not_answer_and_dims_the_rest(
    program: list[str], browser: Any
) -> None:
    server = Server(program, **CONSOLE)
    server.start()
    opened = BrowserPage(browser, server.http_url)
    page = opened.show("")
    opacity = "getComputedStyle(document.getElementById('view')).opacity"
    assert page.evaluate(opacity) == "1"
    server.kill()
    sync_api.expect(page.locator("#notices")).to_contain_text("The server doesn't answer.")
    page.wait_for_function(f"() => {opacity} < 0.6")
    assert page.evaluate(READ_OUT) == "The server doesn't answer."
    # Ignore the browser's own "connection refused" errors.
    opened.problems = [text for text in opened.problems if "ERR_CONNECTION" not in text]
    opened.close()
    server.stop()


@same_page
def test_a_proxy_that_cannot_reach_the_server_is_no_answer(
    program: list[str], browser: Any
) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("")
        page.route(
            "**/console/overview*",
            lambda route: route.fulfill(status=502, body="<h1>Bad Gateway</h1>"),
        )
        notices = page.locator("#notices")
        sync_api.expect(notices).to_contain_text("The server doesn't answer.")
        sync_api.expect(notices).not_to_contain_text("Bad Gateway")
        opened.problems = [text for text in opened.problems if "502" not in text]
        opened.close()


@same_page
def test_says_why_it_shows_nothing(program: list[str], browser: Any) -> None:
    with patient_server(program) as server:
        opened = BrowserPage(browser, server.http_url)
        text = "Only this machine can see keys."
        refusal = {"status": 403, "content_type": "text/plain", "body": text}
        opened.page.route(re.compile(r"/console/\w+\?"), lambda route: route.fulfill(**refusal))
        opened.page.goto(server.http_url)
        sync_api.expect(opened.page.locator("#notices")).to_have_text(text)
        sync_api.expect(opened.page.locator("#view")).to_be_empty()
        opened.problems = [text for text in opened.problems if "403" not in text]
        opened.close()


def test_asks_for_the_token(program: list[str], browser: Any, tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("0123456789abcdef")
    with patient_server(program, http_token_file=str(token)) as server:
        opened = BrowserPage(browser, server.http_url)
        opened.page.clock.install()
        opened.page.goto(server.http_url)
        opened.page.get_by_label("Token").fill("0123456789")
        asked: list[str] = []
        opened.page.on("request", lambda request: asked.append(request.url))
        opened.page.clock.run_for(60_000)
        sync_api.expect(opened.page.locator("#notices")).to_be_empty()
        opened.page.get_by_role("button", name="Show the console").click()
        sync_api.expect(opened.page.locator("#notices")).to_have_text("This token is wrong.")
        # The page sends no request until a token has been submitted.
        assert sum("/console/overview" in url for url in asked) == 1
        opened.page.get_by_label("Token").fill("0123456789abcdef")
        opened.page.get_by_role("button", name="Show the console").click()
        sync_api.expect(opened.page.locator("#view")).to_contain_text("Nobody is waiting")
        opened.problems = [text for text in opened.problems if "401" not in text]
        opened.close()


def test_a_search_is_kept_in_the_url_and_opens_on_enter(program: list[str], browser: Any) -> None:
    with (
        patient_server(program) as server,
        PlainClient(server.address, label="billing-1;go/1") as holder,
    ):
        for key in ("eu/注文/42", "注文/42", "注文/421"):
            holder.hold(key.encode())
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        page.get_by_label("Search keys").fill("billing")
        sync_api.expect(page.locator(".count")).to_contain_text("3 keys with “billing”")
        page.get_by_label("Search keys").fill(" 注文/42 ")
        sync_api.expect(page.locator("a.key").first).to_have_text("注文/42")
        page.reload()
        sync_api.expect(page.locator(".count")).to_contain_text("3 keys with “注文/42”")
        page.get_by_label("Search keys").press("Enter")
        sync_api.expect(page.locator("#view h1")).to_have_text("注文/42")
        sync_api.expect(page.locator(".holder")).to_contain_text("billing-1")
        page.go_back()
        sync_api.expect(page.get_by_label("Search keys")).to_have_value("注文/42")
        # The page and the server show the same text for the same bytes.
        keys = [bytes([low, high]) for low in range(256) for high in (0x20, 0x80, 0xA9)]
        keys += [chr(code).encode() for code in (*range(0x2000, 0x2070), 0x61C, 0xFEFF, 0x1F511)]
        keys += [b" a b ", b"a\\b\\x41", b"\xed\xa0\x80\xc3\xa9", b"\xe6\xb3\xe6\xb3\xa8", b"%41"]
        script = "async keys => keys.map((await import('./console/format.js')).readable)"
        assert page.evaluate(script, list(map(escape, keys))) == list(map(readable, keys))
        opened.close()


@same_page
def test_a_pause_of_grants_is_shown_with_the_keys(program: list[str], browser: Any) -> None:
    with patient_server(program, restart_grace="1h") as server:
        opened = BrowserPage(browser, server.http_url)
        for view in ("", "keys", "keys/orders%2F42"):
            body = opened.show(view).locator("body")
            sync_api.expect(body).to_contain_text("Grants are paused for another")
            sync_api.expect(body).not_to_contain_text("This key is free")
        opened.close()


def test_a_follower_links_to_the_console_of_the_leader(program: list[str], browser: Any) -> None:
    with running_cluster(program, http_host="localhost") as cluster:

        def is_linked() -> bool:
            leader = cluster.leader(unanimous=True)
            opened = BrowserPage(browser, cluster.nodes[leader - 1].http_url)
            links = opened.show("keys").locator("#notices a")
            found = links.evaluate_all("links => links.map(link => link.href)")
            opened.close()
            return bool(found == [f"{cluster.nodes[leader].http_url}/#/keys"])

        eventually(is_linked, "the follower links to the leader")


@same_page
@pytest.mark.parametrize(
    ("origin", "link"),
    [
        ("http://127.0.0.1:5228", None),
        ("http://localhost:8000", None),
        ("https://a.example:8443", "https://127.0.0.1:8443/"),
        ("http://a.example:5228", "http://b.example:5228/"),
    ],
)
def test_a_follower_never_links_out_of_a_tunnel_or_tls(
    program: list[str], browser: Any, origin: str, link: str | None
) -> None:
    """The browser sends no request to `origin`: the test answers in its place."""
    with running_cluster(program, **CONSOLE) as cluster:
        leader = cluster.leading()
        follower = next(node for node in cluster.nodes if node is not leader)

        def answer(route: Any) -> None:
            response = route.fetch(url=route.request.url.replace(origin, follower.http_url))
            if "/console/overview" not in route.request.url:
                return route.fulfill(response=response)
            overview = response.json()
            node = overview["node"]
            node["leader_slot"] = (node["slot"] + 1) % 3
            node["leader_console"] = "http://b.example:5228/"
            return route.fulfill(response=response, json=overview)

        opened = BrowserPage(browser, origin)
        opened.context.route("**/*", answer)
        try:
            notices = opened.show("keys").locator("#notices")
            sync_api.expect(notices).to_contain_text("This node follows")
            assert notices.locator("a").all_inner_texts() == ([link] if link else [])
            assert link or "open a tunnel to port 5228 of b.example" in notices.inner_text()
        finally:
            opened.context.unroute_all(behavior="ignoreErrors")
            opened.context.close()


def test_one_of_many_holders_is_found_and_ended(
    program: list[str], browser: Any, secret_file: str, tmp_path: Path
) -> None:
    with (
        patient_server(program, admin_secret_file=secret_file) as server,
        PlainClient(server.address, version=5, label="importer 1;go/1") as waiter,
    ):
        clients = [ticketing.sync.connect(server.url, name=name) for name in HOLDER_NAMES]
        tickets = [
            clients[at % 4].acquire(SHARED_KEY, shared=True, lease=3_600) for at in range(23)
        ]
        tickets += [client.acquire("converter", limit=5, lease=3_600) for client in clients]
        waiter.acquire(SHARED_KEY.encode(), wait_ms=c.WAIT_MS_FOREVER)
        waiter.send(
            c.OP_ACQUIRE_LIMITED, pack("!QIIH", 9, 600_000, 60_000, 3) + SHARED_KEY.encode()
        )
        waiter.ping()
        opened = BrowserPage(browser, server.http_url)
        page = opened.show("keys")
        assert "23 readers" in rows(page)[SHARED_KEY]
        assert "4 of at most 5" in rows(page)["converter"]
        page.screenshot(path=tmp_path / "keys.png")
        page = opened.show("keys/orders%2F42")
        names = page.locator(".holders .name").all_text_contents()
        assert names[:4] == [
            HOLDER_NAMES[0],
            r"<img src=x>\xe2\x80\xae\xc2\xadx",
            *HOLDER_NAMES[2:],
        ]
        assert page.locator("table").last.locator(".shared").all_text_contents() == [
            "exclusive",
            "limit 3",
        ]
        page.get_by_role("button", name="Next").click()
        sync_api.expect(page.locator(".pager")).to_contain_text("21–23 of 23 holders")
        for width in (375, 1440):
            page.set_viewport_size({"width": width, "height": 900})
            check_form(page, has_axe=width == 1440)
            page.screenshot(path=tmp_path / f"holders-{width}.png")
        page.get_by_role("button", name=f"End ticket {tickets[21].token}").click()
        sync_api.expect(page.locator("dialog")).to_contain_text("22 other holders keep the key")
        page.get_by_label("Reason").fill("it hangs")
        page.get_by_label("Secret of an administrator").fill(SECRET)
        page.keyboard.press("Enter")
        sync_api.expect(page.locator(".pager")).to_contain_text("21–22 of 22 holders")
        assert list(rows(page)) == [str(tickets[20].token), str(tickets[22].token)]
        page.get_by_role("button", name="Previous").click()
        sync_api.expect(page.locator(".pager")).to_contain_text("1–20 of 22 holders")
        opened.close()
        for client in clients:
            client.close()
