"""Tests how the Python client's adapter looks at its own threads."""

import subprocess
import sys

from ticketing_conformance.adapters.languages import CLONE_DIR
from ticketing_conformance.polling import WAIT_S

PROGRAM = """
import gc, threading
from main import is_waiting

def end_thread(*_):
    if lock.locked():
        lock.release()
        thread.join()

def wait():
    with lock:
        pass

for threshold in [1, 2, 3] * 20:
    (lock := threading.Lock()).acquire()
    (thread := threading.Thread(target=wait)).start()
    gc.collect(0)
    gc.callbacks.append(end_thread)
    gc.set_threshold(threshold)
    is_waiting(thread)
    gc.callbacks.clear()
    gc.set_threshold(700)
    end_thread()
"""


def test_a_thread_may_end_during_a_garbage_collection():
    folder = CLONE_DIR / "clients/python/adapter"
    assert subprocess.call([sys.executable, "-c", PROGRAM], cwd=folder, timeout=WAIT_S) == 0
