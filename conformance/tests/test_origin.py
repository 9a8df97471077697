"""Tests how a report finds its commit and date."""

import subprocess
from datetime import datetime

from ticketing_conformance.report.origin import Origin, origin_of

NOW = datetime.fromisoformat("2027-01-09T01:30:59+02:00")


def test_only_a_clone_has_a_commit_and_a_changed_file_marks_it(tmp_path):
    def git(*words):
        user = ["-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *user, *words], cwd=tmp_path, text=True, timeout=60)

    (tmp_path / "file").write_text("old")
    git("init")
    git("add", "file")
    assert origin_of(tmp_path, NOW).commit == "unknown"
    git("commit", "-m", "Add a file")
    head = git("rev-parse", "HEAD")[:12]
    assert origin_of(tmp_path, NOW) == Origin(head, "2027-01-08 23:30 UTC")
    (tmp_path / "file").write_text("changed")
    assert origin_of(tmp_path, NOW).commit == f"{head}-dirty"
    (tmp_path / "export").mkdir()
    assert origin_of(tmp_path / "export", NOW).commit == "unknown"
