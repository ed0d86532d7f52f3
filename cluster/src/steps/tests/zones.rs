//! Zones as failure domains. The tens of a node's number are its zone.

use super::*;

const SIX: [u64; 6] = [11, 12, 21, 22, 31, 32];

impl Play {
    /// The ring is in use, and all of its nodes answer.
    fn with_zones(ids: &[u64]) -> Play {
        let mut play = Play::founded(ids);
        ids.iter().for_each(|id| play.start_in(&format!("z{}", id / 10), *id));
        play.apply(Command::MarkRingUsed { hashring: DEFAULT_HASHRING.to_owned() });
        play.live(ids);
        assert_eq!(play.steps(), ["OpenRing"]);
        play
    }

    fn start_in(&mut self, zone: &str, id: u64) {
        let registration = registration(DEFAULT_HASHRING, id, &format!("node-{id}"), 2);
        self.apply(Command::RegisterMember(Registration { zone: zone.to_owned(), ..registration }));
    }

    /// Applies the next switch, if one is due.
    fn switch(&mut self) -> bool {
        let Some(change) = self.with_known(|known| known.next_switch()) else { return false };
        self.index += 1;
        assert_eq!(self.state.apply_change(self.index, &change), Answer::Done);
        true
    }

    /// In how many domains these nodes are for writers and for readers.
    fn domains(&self, ids: &[u64]) -> (usize, usize) {
        let ids = ids.iter().copied().map(NodeId);
        let for_writers = self.state.write_domains(self.ring()).count(ids.clone());
        (for_writers, self.state.read_domains().count(ids))
    }

    fn reason(&self) -> String {
        self.state.why_not_zones(self.ring()).unwrap_or_default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_ring_counts_zones_if_the_others_can_take_over_from_one() {
    let table: [(&[u64], &str); 4] = [
        (&SIX, ""),
        (&[11, 12, 21, 31], ""),
        (&[11, 12, 21, 22], "2 copies need 3 zones, and it has 2"),
        (&[11, 12, 13, 21, 31], "zone z1 has 3 of its 5 nodes, more than 1/2"),
    ];
    for (ids, reason) in table {
        let mut play = Play::with_zones(ids);
        assert_eq!(play.reason(), reason);
        assert_eq!(play.domains(&[11, 12]), if reason.is_empty() { (1, 1) } else { (2, 2) });
        assert!(!play.switch());
    }
}

#[tokio::test(start_paused = true)]
async fn writers_count_zones_first_and_readers_after_the_flush() {
    let mut play = Play::with_zones(&[11, 12, 21, 22]);
    play.start_in("z3", 31);
    play.live(&[11, 12, 21, 22, 31]);
    assert_eq!(play.steps(), ["31 active"]);
    let epoch = play.ring().epoch;
    play.stuck_at = Some(play.index);
    assert!(play.switch());
    assert!(play.ring().epoch > epoch && play.steps().is_empty());
    play.stuck_at = None;
    assert_eq!(play.steps(), ["FlushRing"]);
    assert_eq!(play.domains(&[11, 12]), (1, 2));
    assert!(play.reason().contains("older samples"));
    play.report(&[11, 12, 21, 22, 31]);
    assert_eq!(play.steps(), ["SettleCopies"]);
    assert_eq!(play.domains(&[11, 12]), (1, 1));
    assert_eq!(play.ring().removed_ms, [play.now_ms + AHEAD_MS], "older samples lack a zone");
}

#[tokio::test(start_paused = true)]
async fn one_node_in_each_zone_needs_no_flush() {
    let mut play = Play::with_zones(&[11, 21]);
    play.start_in("z3", 31);
    play.live(&[11, 21, 31]);
    assert!(play.switch());
    assert_eq!((play.reason(), play.ring().copies_change), (String::new(), None));
    play.start_in("z1", 12);
    assert_eq!(play.domains(&[11, 12]), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_zone_until_all_readers_count_nodes() {
    let mut play = Play::with_zones(&SIX);
    play.start_in("z2", 12);
    assert_eq!(play.domains(&[11, 12]), (1, 1));
    play.stuck_at = Some(play.index);
    assert!(play.switch() && !play.switch());
    assert_eq!(play.domains(&[11, 12]), (1, 2));
    assert!(play.state.is_leaving_zones(play.ring()));
    play.stuck_at = None;
    assert!(play.switch() && !play.state.is_leaving_zones(play.ring()));
    assert_eq!(play.domains(&[11, 12]), (2, 2));
    assert!(play.switch());
    assert_eq!((play.domains(&[11, 12]), play.domains(&[21, 12])), ((2, 2), (1, 2)));
}

#[tokio::test(start_paused = true)]
async fn a_lost_zone_heals_by_itself_and_stays_one_domain() {
    // Without node 21, zone 1 has too many of the nodes.
    let mut play = Play::with_zones(&[11, 12, 13, 14, 21, 22, 31, 32]);
    let rest = [11, 12, 13, 14, 31, 32];
    play.live(&rest);
    assert!(play.steps().is_empty() && !play.switch(), "it is only down");
    tokio::time::advance(Duration::from_secs(600)).await;
    play.apply(play.next().expect("21 is lost"));
    assert!(!play.switch(), "node 22 would count as a second failure");
    assert_eq!(play.steps(), ["flush for 21", "22 lost", "flush for 22"]);
    assert!(play.switch() && play.switch() && !play.switch());
    assert_eq!((play.domains(&[21, 22]).1, play.domains(&[11, 12])), (1, (2, 2)));
    assert_eq!(play.ring().loss, None);
    play.report(&rest);
    assert_eq!(play.steps(), ["21 removed", "22 removed"]);
    assert_eq!(play.ring().removed_ms.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_returns_after_the_switch_is_a_domain_of_its_own() {
    let mut play = Play::with_zones(&SIX);
    play.live(&[11, 12, 31, 32]);
    tokio::time::advance(Duration::from_secs(600)).await;
    play.steps();
    assert!(play.switch() && play.switch());
    play.live(&[11, 12, 21, 31, 32]);
    assert_eq!(play.steps(), ["21 joining", "21 active"]);
    assert_eq!(play.domains(&[21, 22]), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn nodes_in_two_zones_are_not_given_up_without_an_operator() {
    let mut play = Play::with_zones(&SIX);
    play.live(&[11, 12, 22, 32]);
    tokio::time::advance(Duration::from_secs(600)).await;
    assert!(play.steps().is_empty());
    play.damage(21);
    play.damage(22);
    assert_eq!(play.ring().loss, None);
    play.damage(31);
    assert!(play.ring().loss.is_some());
}

#[tokio::test(start_paused = true)]
async fn another_number_of_copies_restarts_the_switch_to_zones() {
    let mut play = Play::with_zones(&[11, 12, 21, 22]);
    play.start_in("z3", 31);
    play.live(&[11, 12, 21, 22, 31]);
    play.steps();
    assert!(play.switch());
    play.set_copies(3);
    assert_eq!((play.domains(&[11, 12]), play.ring().copies_change), ((2, 2), None));
    assert!(play.switch());
    assert_eq!(play.steps(), ["FlushRing"]);
}

#[tokio::test(start_paused = true)]
async fn too_few_zones_for_any_write_end_the_wait_for_a_node_that_is_down() {
    let mut play = Play::with_zones(&[11, 12, 13, 21, 22, 23, 31, 32, 33]);
    play.live(&[11, 12, 13, 21, 22, 23, 31, 32]);
    play.set_copies(5);
    assert!(!play.switch(), "three zones still hold three copies");
    play.set_copies(7);
    assert!(play.switch() && play.switch());
    assert_eq!(play.domains(&[11, 12]), (2, 2));
}
