"""The judge of `scripts/soak chaos` finds each broken promise, and accepts what the promises allow."""

import unittest

from promises import Claim, Episode, Forecast, History, Kind, Request, Run


def shop(*episodes: Episode, moves_at: float = 0, is_leased: bool = True) -> History:
    """A database on p1, which gets a row through p3 every second for 200 s. It may move to p2."""
    runs = [Run("shop", "db", 1, 0, has_data=True)]
    if moves_at:
        runs = [Run("shop", "db", 1, 0, moves_at - 5, has_data=True), Run("shop", "db", 2, moves_at, has_data=True)]
    requests = [Request("shop", 3, str(at), at, at + 0.1) for at in range(200)]
    return History({"shop"} if is_leased else set(), list(episodes), requests, runs)


def fault(kind: Kind, *hosts: int) -> Episode:
    return Episode(kind, "", 100, hosts, ended=130)


def patient_shop(episode: Episode, moves_at: float = 0, plain_failed: range = range(0)) -> History:
    """It has the default wait, and plain containers beside it."""
    history = shop(episode, moves_at=moves_at)
    history.patient = {"shop"}
    history.requests += [Request("shop", 3, str(at), at, at + 0.1) for at in range(200, 300)]
    history.plain = [Request("", host, "", at, at + 0.1) for at in range(300) for host in (1, 2) if at not in plain_failed]
    return history


def broken(history: History, lost: range = range(0), failed: range = range(0)) -> list[str]:
    for at in failed:
        history.requests[at].error = "reset"
    rows = [str(at) for at in range(len(history.requests)) if at not in lost]
    return sorted({it.promise for it in [*history.judge(0, 300), *history.data("shop", rows, 0, 300)]})


class Promises(unittest.TestCase):
    def test_failover_needs_a_failed_host_and_stays_within_its_limit(self) -> None:
        self.assertEqual(broken(shop(fault(Kind.POWER, 1), moves_at=110), lost=range(90, 100)), [])
        self.assertEqual(broken(shop(fault(Kind.POWER, 1), moves_at=110), lost=range(30, 100)), ["Data"])
        self.assertEqual(broken(shop(fault(Kind.POWER, 1)), lost=range(90, 100)), ["Data"])
        self.assertEqual(broken(shop(fault(Kind.LINK, 1, 2), moves_at=110), lost=range(90, 100)), ["Data", "Uptime"])

    def test_loss_is_measured_until_the_last_write_and_not_its_late_reply(self) -> None:
        for frozen_since, expected in [(99.05, []), (104, ["Data"])]:
            history = shop(fault(Kind.POWER, 1), moves_at=110)
            history.runs[0].frozen_since = frozen_since
            history.requests[99].ended = 105
            self.assertEqual(broken(history, lost=range(42, 100)), expected)

    def test_failover_to_a_mirror_loses_no_row(self) -> None:
        for lost, expected in [(range(0), []), (range(99, 100), ["Data"])]:
            history = shop(fault(Kind.POWER, 1), moves_at=110)
            history.mirrored = {"shop"}
            self.assertEqual(broken(history, lost=lost), expected)

    def test_forecast_names_the_way_back_its_host_its_time_and_its_loss(self) -> None:
        loss = fault(Kind.POWER, 1)
        for told, moves_at, expected in [
            (Forecast(loss, "shop", "by_itself", (2,), 10, 10), 110, []),
            (Forecast(loss, "shop", "by_itself", (3,), 10, 10), 110, ["What-if"]),
            (Forecast(loss, "shop", "by_itself", (2,), 10, 10), 125, ["What-if"]),
            (Forecast(loss, "shop", "by_itself", (2,), 10, 5), 110, ["What-if"]),
            (Forecast(loss, "shop", "when_you_act"), 110, ["What-if"]),
            (Forecast(loss, "shop"), 110, ["What-if"]),
        ]:
            history = shop(loss, moves_at=moves_at)
            history.forecasts = [told]
            self.assertEqual(broken(history, lost=range(90, 100)), expected, told)

    def test_trouble_of_a_minute_loses_no_write_with_the_default_wait(self) -> None:
        for ended, expected in [(160, ["Data"]), (195, [])]:
            history = patient_shop(Episode(Kind.POWER, "", 100, (1,), ended=ended), moves_at=150)
            self.assertEqual(broken(history, lost=range(90, 100)), expected)

    def test_trouble_costs_five_seconds_more_than_a_plain_container(self) -> None:
        self.assertEqual(broken(patient_shop(fault(Kind.CUT, 1)), failed=range(100, 103)), [])
        self.assertEqual(broken(patient_shop(fault(Kind.CUT, 1)), failed=range(100, 110)), ["Cost"])
        for back_at, expected in [(150, []), (158, ["Cost"])]:
            history = patient_shop(fault(Kind.POWER, 1), plain_failed=range(100, 130))
            self.assertEqual(broken(history, failed=range(100, back_at)), expected)

    def test_frozen_container_is_no_writer(self) -> None:
        for frozen_since, expected in [(108, []), (115, ["One writer"])]:
            history = shop(fault(Kind.CUT, 1), moves_at=110)
            history.runs[0].ended = 131
            history.runs[0].frozen_since = frozen_since
            self.assertEqual(broken(history), expected)

    def test_fault_of_an_earlier_round_excuses_nothing(self) -> None:
        history = shop(fault(Kind.FULL_DISK, 1), moves_at=150)
        self.assertEqual([len(history.judge(since, 300)) for since in (0, 140)], [0, 1])

    def test_restore_takes_back_exactly_what_came_after_its_point(self) -> None:
        restore = Episode(Kind.RESTORE, "", 100, application="shop", ended=110, back_to=90, is_done=True)
        losses = [range(90, 105), range(80, 105), range(90, 120), range(0)]
        self.assertEqual([broken(shop(restore), lost) for lost in losses], [[], ["Data"], ["Data"], ["Data"]])

    def test_requests_may_fail_only_at_the_start_of_a_broken_link(self) -> None:
        self.assertEqual(broken(shop(fault(Kind.LINK, 1, 3)), failed=range(100, 103)), [])
        self.assertEqual(broken(shop(fault(Kind.LINK, 1, 3)), failed=range(100, 104)), ["Uptime"])

    def test_application_without_a_lease_outlives_its_node(self) -> None:
        self.assertEqual(broken(shop(fault(Kind.KILL_NODE, 1)), failed=range(110, 115)), [])
        self.assertEqual(broken(shop(fault(Kind.KILL_NODE, 1), is_leased=False), failed=range(110, 115)), ["Uptime"])

    def test_second_writer_and_second_run_of_a_job_are_found(self) -> None:
        history = shop()
        history.runs += [Run("shop", "migrate", 1, at, at + 1, revision, is_job=True) for at, revision in [(1, "a"), (9, "b")]]
        self.assertEqual(broken(history), [])
        history.runs += [Run("shop", "db", 2, 50, has_data=True), Run("shop", "migrate", 2, 50, 51, "b", is_job=True)]
        self.assertEqual(broken(history), ["Once", "One writer"])

    def test_claim_may_be_ten_seconds_old(self) -> None:
        for service in ("db", ""):
            for at, expected in [(108, []), (120, ["Truth"])]:
                history = shop(fault(Kind.POWER, 1))
                history.runs[0].ended = 100
                history.claims.append(Claim(2, at, at + 1, service, 1))
                self.assertEqual(broken(history, failed=range(100, 130)), expected)


if __name__ == "__main__":
    unittest.main()
