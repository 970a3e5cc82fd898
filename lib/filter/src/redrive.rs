//! The dead letters that a redrive passes over, because they belong to an earlier subscription of
//! the same name.

use weir_records::Record;

/// Header with the [`Owner`] of a dead letter. Slashes separate its fields.
const OWNER: &str = "weir-dead-owner";

/// A subscription with its dead-letter topic.
#[derive(Clone, Copy, Debug)]
pub struct Owner<'a> {
    /// Id of the cluster.
    pub cluster_id: &'a str,
    /// Id of the dead-letter topic.
    pub topic_id: u64,
    /// Id of the subscription.
    pub subscription_id: u64,
}

impl Owner<'_> {
    fn place(&self) -> String {
        format!("{}/{}/", self.cluster_id, self.topic_id)
    }

    /// Marks a dead letter as one of this subscription.
    pub fn mark(&self, letter: &mut Record) {
        letter.set_header(OWNER, format!("{}{}", self.place(), self.subscription_id));
    }

    /// Returns true if a dead letter is known to be of another subscription. A restore changes all
    /// ids, so a mark counts only in the topic for which it was written.
    pub fn disowns(&self, letter: &Record) -> bool {
        let id = letter.header(OWNER).and_then(|mark| mark.strip_prefix(self.place().as_bytes()));
        id.is_some_and(|id| id != self.subscription_id.to_string().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_disowns_marked_dead_letters_unless_they_were_restored() {
        let first = Owner { cluster_id: "a", topic_id: 12, subscription_id: 3 };
        let successor = Owner { subscription_id: 30, ..first };
        let mut letter = Record::default();
        assert!(!successor.disowns(&letter));

        first.mark(&mut letter);
        assert!(successor.disowns(&letter) && !first.disowns(&letter));
        assert!(!Owner { topic_id: 1, ..successor }.disowns(&letter));
        assert!(!Owner { cluster_id: "b", ..successor }.disowns(&letter));
    }
}
