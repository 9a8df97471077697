"""Makes thousands of slips in the packaged settings file, one at a time."""

import subprocess
from collections import Counter
from itertools import islice
from pathlib import Path

import pytest
from settings_file import PACKAGE, SettingsFile, slips

GUARDS = {f"TICKETING_{name}" for name in ("DATA_DIR", "SECRET_FILE", "ADMIN_SECRET_FILE")}


@pytest.mark.parametrize("is_node", [False, True], ids=["one server", "node"])
def test_no_slip_changes_a_setting_unnoticed(daemon: Path, tmp_path: Path, is_node: bool) -> None:
    subprocess.run([daemon, "certificates", tmp_path / "etc", "--host=a.example"], check=True)
    for name in ("secret", "console-token", "admin-secret", "cluster-secret"):
        (tmp_path / "etc" / name).write_text(name * 5)
    clean = (PACKAGE / "environment").read_text().replace("/etc/ticketing", "etc")
    clean = clean if is_node else clean.partition("# Cluster")[0]
    file, outcomes = SettingsFile(daemon, tmp_path), Counter()
    file.write(clean)
    meant = file.variables()
    assert (file.start().returncode, file.start().stderr) == (0, "")
    for text, excused in islice(slips(clean, seed=is_node), 2_000):
        file.write(text)
        found, done = file.variables(), file.start()
        changed = {name for name in meant if found.get(name, "").strip() != meant[name]}
        assert done.returncode in ((0, 2) if changed else (0,)), text + done.stderr
        if done.returncode:
            outcomes["refused"] += 1
        elif ", line " in done.stderr:
            outcomes["warned"] += 1
            kept = {excused, *found, *(f"{name}_FILE" for name in found)}
            assert "// " in text or kept >= GUARDS, text + done.stderr
        else:
            outcomes["another value or a comment" if changed else "the same"] += 1
            assert changed <= {excused}, text
    print(outcomes)
    assert len(outcomes) == 4
