"""The uplink benchmark's table compares the times of one run, and never hides a failure."""

from ci.bench.cache.uplink import rows_of


def test_a_cell_gives_its_speed_relative_to_direct_access_and_to_rclone() -> None:
    times = {"direct": {"cold": 9.0}, "ours": {"cold": 10.0}, "rclone": {"cold": 20.0}}
    assert rows_of("job", times) == [
        ["job: cold", "9.00 s", "10.00 s (0.90× direct, 2.00× rclone)", "20.00 s (0.45× direct)"]
    ]


def test_a_failed_job_is_shown_and_gives_no_ratio() -> None:
    assert rows_of("job", {"direct": None, "ours": {"cold": 1.0}}) == [["job: cold", "fails", "1.00 s"]]
    assert rows_of("job", {"direct": None}) == [["job: no result", "fails"]]
