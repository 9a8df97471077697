"""The plugin that `pytest.ini` loads: it picks the default tests, and a usable environment."""

import gc
import os
import socket
import tempfile

import pytest

# A Unix socket's path has at most 103 bytes on macOS, and `tmp_path` adds about 75.
_LONGEST_TEMPORARY_FOLDER = 12
_LOOPBACK = "localhost,127.0.0.1,::1"


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if config.args_source != pytest.Config.ArgsSource.ARGS:
        _select_fast_tests(config)
    _shorten_temporary_folder()
    _bypass_proxies()


def pytest_collection_finish() -> None:
    # Otherwise, every full garbage collection would visit all modules and collected tests.
    gc.collect()
    gc.freeze()


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("needs_proc") and not os.path.exists("/proc/self/status"):
        pytest.skip("this system has no /proc")
    if item.get_closest_marker("needs_loopback_range"):
        try:
            socket.create_server(("127.0.0.2", 0)).close()
        except OSError:
            pytest.skip("this system has no loopback address 127.0.0.2")


def _select_fast_tests(config: pytest.Config) -> None:
    folders = [config.rootpath / name for name in config.getini("testpaths")]
    below = [str(path) for path in folders if path.is_relative_to(config.invocation_params.dir)]
    if below:
        config.args = below
        config.option.markexpr = config.option.markexpr or "not slow"
        programs = config.rootpath / "server/tests/programs"
        config.option.ignore = [*(config.option.ignore or ()), str(programs)]


def _shorten_temporary_folder() -> None:
    folder = os.path.realpath(tempfile.gettempdirb())
    if len(folder) > _LONGEST_TEMPORARY_FOLDER and os.access("/tmp", os.W_OK):
        os.environ["TMPDIR"] = tempfile.tempdir = "/tmp"


def _bypass_proxies() -> None:
    hosts = os.environ.get("no_proxy") or os.environ.get("NO_PROXY")
    if hosts != "*":
        os.environ["no_proxy"] = f"{hosts},{_LOOPBACK}" if hosts else _LOOPBACK
