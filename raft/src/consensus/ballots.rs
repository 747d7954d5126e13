//! Counts votes and pre-votes as they are sent and received, since openraft does not report them.

use std::time::Duration;

use longshore_core::Instant;
use parking_lot::Mutex;

use super::types::Vote;

/// The votes and pre-votes that this replica has asked for, granted and refused.
#[derive(Default)]
pub(crate) struct VoteTracker(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// When this replica last granted a pre-vote.
    pre_voted: Option<Instant>,
    /// The votes of this replica's last candidacy.
    tally: Option<VoteTally>,
}

/// The votes that one candidacy asked for, without the candidate's own.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoteTally {
    vote: Vote,
    pub(crate) granted: usize,
    pub(crate) refused: usize,
    /// Not yet answered.
    pub(crate) pending: usize,
}

/// A vote that was asked for. If it is dropped without an answer, no answer will come.
pub(crate) struct PendingVote<'a> {
    vote_tracker: &'a VoteTracker,
    vote: Vote,
}

impl PendingVote<'_> {
    pub(crate) fn answered(self, granted: bool) {
        self.vote_tracker.update_tally(self.vote, |tally| match granted {
            true => tally.granted += 1,
            false => tally.refused += 1,
        });
    }
}

impl Drop for PendingVote<'_> {
    fn drop(&mut self) {
        self.vote_tracker.update_tally(self.vote, |tally| tally.pending -= 1);
    }
}

impl VoteTracker {
    pub(crate) fn pre_vote_granted(&self) {
        self.0.lock().pre_voted = Some(Instant::now());
    }

    /// How long ago this replica last granted a pre-vote.
    pub(crate) fn pre_voted_ago(&self) -> Option<Duration> {
        self.0.lock().pre_voted.map(|at| at.elapsed())
    }

    pub(crate) fn request(&self, vote: Vote) -> PendingVote<'_> {
        let fresh = VoteTally { vote, granted: 0, refused: 0, pending: 0 };
        let mut seen = self.0.lock();
        let tally = seen.tally.get_or_insert(fresh);
        if tally.vote != vote {
            *tally = fresh;
        }
        tally.pending += 1;
        drop(seen);
        PendingVote { vote_tracker: self, vote }
    }

    /// Updates the tally of this candidacy, unless there was another one since.
    fn update_tally(&self, vote: Vote, count: impl FnOnce(&mut VoteTally)) {
        if let Some(tally) = self.0.lock().tally.as_mut().filter(|tally| tally.vote == vote) {
            count(tally);
        }
    }

    pub(crate) fn tally(&self, vote: Vote) -> Option<VoteTally> {
        self.0.lock().tally.filter(|tally| tally.vote == vote)
    }
}

impl VoteTally {
    /// Whether the pending votes can still make a majority of this many voters.
    pub(crate) fn can_win(&self, voters: usize) -> bool {
        self.pending > 0 && 1 + self.granted + self.pending > voters / 2
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::ids::ReplicaId;
    use openraft::vote::RaftVote as _;

    use super::super::types::LeaderId;
    use super::*;

    fn vote(term: u64, replica: u64) -> Vote {
        Vote::from_leader_id(LeaderId { term, voted_for: ReplicaId(replica) }, false)
    }

    #[test]
    fn only_votes_of_last_candidacy_are_counted() {
        let vote_tracker = VoteTracker::default();
        assert!(vote_tracker.tally(vote(2, 1)).is_none());
        let asked: Vec<_> = (0..4).map(|_| vote_tracker.request(vote(2, 1))).collect();
        let tally = |term| {
            vote_tracker.tally(vote(term, 1)).map(|tally| (tally.granted, tally.refused, tally.pending))
        };
        let can_win = |voters| vote_tracker.tally(vote(2, 1)).unwrap().can_win(voters);
        assert_eq!(tally(2), Some((0, 0, 4)));
        let mut asked = asked.into_iter();
        asked.next().unwrap().answered(false);
        asked.next().unwrap().answered(true);
        assert_eq!(tally(2), Some((1, 1, 2)));
        assert!(can_win(5));
        drop(asked.next());
        assert!(can_win(5), "its own, one granted, one to come");
        let last = asked.next().unwrap();
        assert!(!can_win(7));
        let next = vote_tracker.request(vote(3, 1));
        last.answered(true);
        assert_eq!((tally(2), tally(3)), (None, Some((0, 0, 1))));
        drop(next);
        assert_eq!(tally(3), Some((0, 0, 0)));
    }
}
