"""Which acknowledged writes a project must have. All hosts share one clock, so the times of their points compare with ours."""

from dataclasses import dataclass, field

# A point may still get writes for the longest pause, since the markers are written from outside the paused containers.
PAUSE_S = 5


@dataclass(frozen=True)
class Write:
    file: str
    marker: str
    sent: float
    acknowledged: float


@dataclass
class Content:
    """What the mounts in recovery points have, and the version of the services that run on them."""

    version: int
    writes: set[Write] = field(default_factory=set)
    # These came while a point was read. All writes that are in neither set must be absent.
    uncertain: set[Write] = field(default_factory=set)


class Ledger:
    def __init__(self):
        # By the time from which containers ran on it.
        self.history = {0: Content(version=1)}
        self.all_writes = set()
        # For the points that the test has asked for, the time at which the command ended.
        self.completed = {}

    @property
    def present(self):
        return self.history[max(self.history)]

    def add(self, write):
        self.all_writes.add(write)
        self.present.writes.add(write)

    def switch(self, since, content):
        assert since > max(self.history), "the container with the data was not replaced"
        self.history[since] = Content(content.version, set(content.writes), set(content.uncertain))

    def content_of(self, point):
        taken = point["taken_at_ms"] / 1000
        completed = self.completed.get(point["taken_at_ms"], taken + point["paused_ms"] / 1000 + PAUSE_S)
        then = self.history[max(since for since in self.history if since <= taken)]
        earlier = {write for write in then.writes if write.acknowledged < taken}
        meanwhile = {write for write in then.writes - earlier if write.sent < completed}
        return Content(then.version, earlier, then.uncertain | meanwhile)

    def compare(self, found, content):
        """`found`: the markers in each file. Other files are not judged."""

        def named(writes):
            return sorted(f"{write.marker} in {write.file}" for write in writes)[:5]

        present = {write for write in self.all_writes if write.marker in found.get(write.file, ())}
        lost = {write for write in content.writes - present if write.file in found}
        assert not lost, f"{len(lost)} acknowledged writes are lost, such as {named(lost)}"
        foreign = present - content.writes - content.uncertain
        assert not foreign, f"{len(foreign)} writes are from another time, such as {named(foreign)}"
