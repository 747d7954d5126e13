//! Decides which problems the next message begins and ends. One cause should give one message.

use std::collections::BTreeMap;

use longshore_model::control::{ANNOUNCED_MAX, Notice, Topic};

use crate::service::health::problems::Code;

/// How long a problem must last that is no failure. A host that reboots is back by then.
const LASTING_MS: u64 = 60_000;
/// How long one must be absent. It flickers during an election.
const OVER_MS: u64 = 20_000;
/// How long an end waits for those that will follow it.
const OVER_MS_MAX: u64 = 60_000;

/// Most beginnings, and most ends, that fit one entry of the log.
const CHANGES_MAX: usize = 200;

/// The problems of one moment.
pub(super) type Present = BTreeMap<Topic, Notice>;

/// Since when each problem has been present, or absent. Only the leader's memory has it.
#[derive(Debug, Default)]
pub(super) struct Digest {
    present_since: BTreeMap<Topic, u64>,
    absent_since: BTreeMap<Topic, u64>,
}

fn has_code(topic: &Topic, codes: &[Code]) -> bool {
    codes.iter().any(|code| code.name() == topic.code)
}

/// Whether a problem is a *failure*. Failures are announced at once; other problems wait until one
/// has lasted for [`LASTING_MS`].
fn is_failure(topic: &Topic) -> bool {
    has_code(
        topic,
        &[
            Code::DeployFailed,
            Code::JobFailed,
            Code::PointFailed,
            Code::ServiceRestarts,
            Code::NotifyFails,
            Code::WritesSetAside,
            Code::FailedOver,
        ],
    )
}

/// Whether it has only happened. No receiver hears of its end.
pub(super) fn is_event(topic: &Topic) -> bool {
    Code::named(&topic.code).is_some_and(Code::is_event)
}

/// Whether a dead host causes such a problem, for as long as it is away.
fn follows_from_a_dead_host(topic: &Topic) -> bool {
    has_code(
        topic,
        &[Code::NodesAway, Code::VolumeAway, Code::NotProtected, Code::NotMirrored, Code::ServicesShort],
    )
}

/// Whether a problem says nothing that a message about `cause` has not.
fn follows_from(topic: &Topic, cause: &Topic) -> bool {
    let is_down = has_code(topic, &[Code::ContainersDown, Code::ServicesShort]);
    match Code::named(&cause.code) {
        Some(Code::ServiceRestarts) => is_down && topic.subject == cause.subject,
        Some(Code::PointFailed) => has_code(topic, &[Code::NotProtected]) && topic.subject == cause.subject,
        _ => false,
    }
}

impl Digest {
    /// Returns the problems that the next message begins, and those that it ends.
    ///
    /// `present` are the problems of this moment. `announced` are those that earlier messages have
    /// begun and not ended. `is_unknown` says that nothing can tell whether a problem still lasts,
    /// so it does not end.
    pub(super) fn next(
        &mut self,
        mut present: Present,
        announced: &Present,
        is_unknown: impl Fn(&Topic) -> bool,
        now_ms: u64,
    ) -> (Vec<Notice>, Vec<Notice>) {
        // A mere consequence of a failure is left out, unless it is announced already.
        let causes = Vec::from_iter(present.keys().filter(|topic| is_failure(topic)).cloned());
        present.retain(|topic, _| {
            announced.contains_key(topic) || !causes.iter().any(|cause| follows_from(topic, cause))
        });

        // A problem keeps its time for as long as it stays present, or stays absent.
        let since = |known: &BTreeMap<Topic, u64>, topic: &Topic| {
            (topic.clone(), known.get(topic).copied().unwrap_or(now_ms))
        };
        self.present_since = present.keys().map(|topic| since(&self.present_since, topic)).collect();
        let absent = announced.keys().filter(|topic| !present.contains_key(topic) && !is_unknown(topic));
        self.absent_since = absent.map(|topic| since(&self.absent_since, topic)).collect();

        // A second failed deploy or loss of writes has the topic of the first, but another text.
        let is_another_one = |new: &Notice, old: &Notice| {
            has_code(&new.topic, &[Code::DeployFailed, Code::WritesSetAside]) && new.what != old.what
        };
        let news = present
            .into_values()
            .filter(|new| announced.get(&new.topic).is_none_or(|old| is_another_one(new, old)));
        let mut begun =
            Vec::from_iter(news.take(ANNOUNCED_MAX.saturating_sub(announced.len()).min(CHANGES_MAX)));
        let age = |notice: &Notice| now_ms - self.present_since[&notice.topic];

        // Once a problem has lasted, all new ones come with it, however young: it may have caused
        // them. Until then only failures begin. A failed recovery point also waits while a host is
        // newly away, since that is its likely cause.
        let has_lasting_problem = begun.iter().any(|it| age(it) >= LASTING_MS && !is_failure(&it.topic));
        let has_failover = begun.iter().any(|it| has_code(&it.topic, &[Code::FailedOver]));
        if has_failover && !has_lasting_problem {
            // The dead host would be another message a minute later.
            begun.retain(|it| is_failure(&it.topic) || follows_from_a_dead_host(&it.topic));
        } else if !has_lasting_problem {
            let is_host_away = begun.iter().any(|it| has_code(&it.topic, &[Code::NodesAway]));
            begun.retain(|it| {
                is_failure(&it.topic) && !(is_host_away && has_code(&it.topic, &[Code::PointFailed]))
            });
        }

        let ended = self.ends(announced, !begun.is_empty(), now_ms);
        (begun, ended)
    }

    /// Ends wait for each other to share a message. They are due if a message goes out anyway, if
    /// all announced problems are over, or if one has waited long enough. An event only leaves the
    /// record with such a message, and never causes one.
    fn ends(&self, announced: &Present, has_beginnings: bool, now_ms: u64) -> Vec<Notice> {
        let absent_for = |ms: u64| {
            self.absent_since.iter().filter(move |(_, since)| now_ms - **since >= ms).map(|(topic, _)| topic)
        };
        let (events, over): (Vec<&Topic>, Vec<&Topic>) =
            absent_for(OVER_MS).partition(|topic| is_event(topic));
        let problems = announced.keys().filter(|topic| !is_event(topic)).count();
        let are_all_over = problems > 0 && over.len() == problems;
        let has_waited = absent_for(OVER_MS_MAX).any(|topic| !is_event(topic));
        if !(has_beginnings || are_all_over || has_waited) {
            return Vec::new();
        }
        over.into_iter().chain(events).take(CHANGES_MAX).map(|topic| announced[topic].clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages for problems that last from one second to another, as `SECOND +BEGUN -ENDED`.
    fn messages(problems: &[(Code, &str, u64, u64)]) -> Vec<String> {
        let (mut digest, mut announced, mut all) = (Digest::default(), Present::new(), Vec::new());
        for s in (0..1_000).step_by(10) {
            let present = problems.iter().filter(|(.., from, to)| (*from..*to).contains(&s)).map(
                |(code, subject, ..)| {
                    let topic = Topic { code: code.name().into(), node: None, subject: (*subject).into() };
                    (topic.clone(), Notice { topic, what: String::new(), remedy: String::new() })
                },
            );
            let (begun, ended) = digest.next(present.collect(), &announced, |_| false, s * 1_000);
            all.extend(
                (begun.len() + ended.len() > 0).then(|| format!("{s} +{} -{}", begun.len(), ended.len())),
            );
            announced.retain(|_, it| !ended.contains(it));
            announced.extend(begun.into_iter().map(|it| (it.topic.clone(), it)));
        }
        all
    }

    #[test]
    fn one_cause_gives_one_message_and_one_at_its_end() {
        let dead_host = [
            (Code::NodesAway, "", 10, 300),
            (Code::VolumeAway, "", 20, 310),
            (Code::PointFailed, "a", 40, 330),
        ];
        assert_eq!(messages(&dead_host), ["70 +3 -0", "350 +0 -3"]);
        let crash_loop = [(Code::ServiceRestarts, "a/web", 10, 500), (Code::ContainersDown, "a/web", 0, 490)];
        assert_eq!(messages(&crash_loop), ["10 +1 -0", "520 +0 -1"]);
        let failed_point = [(Code::PointFailed, "a", 0, 400), (Code::NotProtected, "a", 100, 400)];
        assert_eq!(messages(&failed_point), ["0 +1 -0", "420 +0 -1"]);
    }

    #[test]
    fn failover_is_told_at_once_with_its_dead_host_and_has_no_end_of_its_own() {
        let failover = (Code::FailedOver, "a/3", 20, 620);
        let power_cut = [(Code::NodesAway, "", 10, 300), (Code::ImageAtRisk, "", 10, 40), failover];
        assert_eq!(messages(&power_cut), ["20 +2 -0", "320 +0 -1"]);
        assert_eq!(messages(&[failover, (Code::FailedOver, "a/4", 700, 1_000)]), ["20 +1 -0", "700 +1 -1"]);
    }

    #[test]
    fn short_absences_give_no_message() {
        assert_eq!(messages(&[(Code::NodesAway, "", 10, 30), (Code::NodesAway, "", 60, 110)]), [""; 0]);
        assert_eq!(
            messages(&[(Code::JobFailed, "a/b", 0, 100), (Code::JobFailed, "a/b", 110, 1_000)]),
            ["0 +1 -0"]
        );
    }

    #[test]
    fn each_project_is_news_and_ends_alone() {
        let jobs = [(Code::JobFailed, "a/dump", 0, 1_000), (Code::JobFailed, "b/dump", 200, 400)];
        assert_eq!(messages(&jobs), ["0 +1 -0", "200 +1 -0", "460 +0 -1"]);
    }
}
