//! Budgets that tenants share: bytes of memory, or slots for queries.
//!
//! One tenant alone may use a whole budget. Once three quarters of it are in use, only tenants with
//! less than an equal share get more. Who waits does so in the queue of its tenant, and the queues
//! take turns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use proto::TenantName;
use tokio::sync::oneshot;

/// Who uses a part of a budget: a tenant, or `None` for a request that spans several.
pub type Payer = Option<TenantName>;

/// A budget of so many bytes or slots.
#[derive(Debug)]
pub struct FairBudget {
    total: AtomicU64,
    state: Mutex<BudgetState>,
}

#[derive(Debug, Default)]
struct BudgetState {
    used: u64,
    /// Payers that hold something or wait.
    payers: BTreeMap<Payer, Account>,
    /// Payers that wait, the next one first.
    turns: VecDeque<Payer>,
    /// Payers that hold nothing yet, and have a share all the same.
    expected: u64,
}

#[derive(Debug, Default)]
struct Account {
    held: u64,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    amount: u64,
    reply: oneshot::Sender<Held>,
}

/// A part of a budget, given back when it is dropped.
#[derive(Debug)]
pub struct Held {
    budget: Arc<FairBudget>,
    payer: Payer,
    amount: u64,
}

impl FairBudget {
    pub fn new(total: u64) -> Arc<FairBudget> {
        Arc::new(FairBudget { total: total.into(), state: Mutex::default() })
    }

    /// A budget that tenants do not use up: also when there is only one, the next finds room.
    pub fn with_reserve(total: u64) -> Arc<FairBudget> {
        let state = BudgetState { expected: 1, ..BudgetState::default() };
        Arc::new(FairBudget { total: total.into(), state: Mutex::new(state) })
    }

    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Changes the total. Parts that are in use stay so.
    pub fn resize(self: &Arc<FairBudget>, total: u64) {
        self.total.store(total, Ordering::Relaxed);
        self.serve();
    }

    pub fn used(&self) -> u64 {
        self.state.lock().used
    }

    /// Takes a part at once, without a turn in the queue; `None` if the payer gets no more now.
    pub fn try_take(self: &Arc<FairBudget>, payer: &Payer, amount: u64) -> Option<Held> {
        self.take_if(payer, amount, |state| {
            state.may_take(self.total(), payer, amount) == BudgetReply::Yes
        })
    }

    /// The same, but also beyond the payer's share. That is for work which is about to end.
    pub fn try_take_free(self: &Arc<FairBudget>, payer: &Payer, amount: u64) -> Option<Held> {
        self.take_if(payer, amount, |state| state.used.saturating_add(amount) <= self.total())
    }

    fn take_if(
        self: &Arc<FairBudget>,
        payer: &Payer,
        amount: u64,
        may_take: impl FnOnce(&BudgetState) -> bool,
    ) -> Option<Held> {
        let mut state = self.state.lock();
        if !state.payers.contains_key(payer) {
            state.payers.insert(payer.clone(), Account::default());
        }
        let taken = may_take(&state);
        if taken {
            state.take(payer, amount);
        }
        state.forget_if_idle(payer);
        taken.then(|| Held { budget: self.clone(), payer: payer.clone(), amount })
    }

    /// Waits for a part. A call that is dropped leaves the queue.
    pub async fn take(self: &Arc<FairBudget>, payer: &Payer, amount: u64) -> Held {
        let (reply, granted) = oneshot::channel();
        {
            let mut state = self.state.lock();
            let account = state.payers.entry(payer.clone()).or_default();
            account.waiting.push_back(Waiter { amount: amount.min(self.total()), reply });
            if account.waiting.len() == 1 {
                state.turns.push_back(payer.clone());
            }
        }
        self.serve();
        granted.await.expect("a waiter gets its part, as the budget outlives it")
    }

    /// Gives to those who wait, in turn, as long as there is something for them.
    fn serve(self: &Arc<FairBudget>) {
        // A reply to somebody who has gone gives its part back, which takes the lock.
        while let Some((waiter, payer)) = self.next() {
            let held = Held { budget: self.clone(), payer, amount: waiter.amount };
            drop(waiter.reply.send(held));
        }
    }

    /// The next one who gets its part; that is counted as taken.
    fn next(&self) -> Option<(Waiter, Payer)> {
        let mut state = self.state.lock();
        if state.turns.is_empty() {
            return None;
        }
        let mut turn = 0;
        while turn < state.turns.len() {
            let payer = state.turns[turn].clone();
            let Some(amount) = state.next_amount(&payer) else {
                state.turns.remove(turn);
                state.forget_if_idle(&payer);
                continue;
            };
            match state.may_take(self.total(), &payer, amount) {
                BudgetReply::OverShare => turn += 1,
                // Else small requests could pass a large one for ever.
                BudgetReply::NoRoom => return None,
                BudgetReply::Yes => {
                    state.take(&payer, amount);
                    state.turns.remove(turn);
                    let account = state.payers.get_mut(&payer).expect("it waits");
                    let waiter = account.waiting.pop_front().expect("it waits");
                    if !account.waiting.is_empty() {
                        state.turns.push_back(payer.clone());
                    }
                    return Some((waiter, payer));
                }
            }
        }
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BudgetReply {
    Yes,
    /// Others come first.
    OverShare,
    /// Less is free.
    NoRoom,
}

impl BudgetState {
    /// Whether a payer may take so much more. It has an account.
    fn may_take(&self, total: u64, payer: &Payer, amount: u64) -> BudgetReply {
        let used = self.used.saturating_add(amount);
        let payers = self.payers.len() as u128 + u128::from(self.expected);
        // 128 bits: a total may be as large as a number can be.
        let is_tight = u128::from(used) * 4 > u128::from(total) * 3;
        // With a reserve, one that holds exactly a half may still take the other one.
        let all = u128::from(total) + u128::from(self.expected);
        if is_tight && u128::from(self.payers[payer].held) * payers >= all {
            BudgetReply::OverShare
        } else if used > total {
            BudgetReply::NoRoom
        } else {
            BudgetReply::Yes
        }
    }

    fn take(&mut self, payer: &Payer, amount: u64) {
        self.used += amount;
        self.payers.get_mut(payer).expect("whoever takes has an account").held += amount;
    }

    fn forget_if_idle(&mut self, payer: &Payer) {
        if self.payers.get(payer).is_some_and(|a| a.held == 0 && a.waiting.is_empty()) {
            self.payers.remove(payer);
        }
    }

    /// What the first request of a payer waits for. Forgets those before it that have gone.
    fn next_amount(&mut self, payer: &Payer) -> Option<u64> {
        let waiting = &mut self.payers.get_mut(payer)?.waiting;
        while waiting.front().is_some_and(|waiter| waiter.reply.is_closed()) {
            waiting.pop_front();
        }
        waiting.front().map(|waiter| waiter.amount)
    }
}

impl Held {
    pub fn amount(&self) -> u64 {
        self.amount
    }

    /// How much its payer holds in all.
    pub fn of_payer(&self) -> u64 {
        self.budget.state.lock().payers.get(&self.payer).map_or(0, |account| account.held)
    }

    /// Gives back all but so much.
    pub fn shrink_to(&mut self, amount: u64) {
        let rest = self.amount.saturating_sub(amount);
        self.amount -= rest;
        drop(Held { budget: self.budget.clone(), payer: self.payer.clone(), amount: rest });
    }

    /// Adds another part of the same budget and payer.
    pub fn join(&mut self, mut other: Held) {
        debug_assert!(Arc::ptr_eq(&self.budget, &other.budget) && self.payer == other.payer);
        self.amount += std::mem::take(&mut other.amount);
    }

    /// Gives the part back, and waits for it again once `pause` has ended.
    pub async fn release_during(self, pause: impl Future<Output = ()>) -> Held {
        let budget = self.budget.clone();
        let payer = self.payer.clone();
        let amount = self.amount;
        drop(self);
        pause.await;
        budget.take(&payer, amount).await
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        {
            let mut state = self.budget.state.lock();
            state.used -= self.amount;
            if let Some(account) = state.payers.get_mut(&self.payer) {
                account.held -= self.amount;
            }
            state.forget_if_idle(&self.payer);
        }
        self.budget.serve();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn payer(name: &str) -> Payer {
        Some(TenantName::new(name).unwrap())
    }

    #[test]
    fn one_alone_gets_everything_and_two_get_equal_shares() {
        let budget = FairBudget::new(100);
        let (a, b) = (payer("a"), payer("b"));
        let all = budget.try_take(&a, 100).expect("it is alone");
        assert!(budget.try_take(&b, 1).is_none(), "nothing is left");
        drop(all);
        let mut first = budget.try_take(&a, 60).unwrap();
        let second = budget.try_take(&b, 10).unwrap();
        first.join(budget.try_take(&a, 5).expect("three quarters are not in use yet"));
        assert!(budget.try_take(&a, 1).is_none(), "it has more than half");
        assert!(budget.try_take_free(&a, 25).is_some() && budget.try_take_free(&a, 26).is_none());
        assert!(budget.try_take(&b, 25).is_some(), "it has less than half");
        drop(second);
        first.join(budget.try_take(&a, 35).expect("it is alone again"));
        drop(first);
        assert_eq!((budget.used(), budget.state.lock().payers.len()), (0, 0));
    }

    #[test]
    fn one_alone_leaves_a_reserve_for_the_next() {
        let budget = FairBudget::with_reserve(100);
        let (a, b) = (payer("a"), payer("b"));
        let small: Vec<Held> = (0..100).map_while(|_| budget.try_take(&a, 1)).collect();
        assert_eq!(small.len(), 75);
        let next = budget.try_take(&b, 25);
        assert!(next.is_some());
        drop(small);
        drop(next);
        let half = budget.try_take(&a, 50);
        assert!(half.is_some() && budget.try_take(&a, 50).is_some(), "a request of two halves");
    }

    #[test]
    fn those_who_wait_take_turns() {
        let budget = FairBudget::new(1);
        let (a, b) = (payer("a"), payer("b"));
        let running = budget.try_take(&a, 1).unwrap();
        let mut a1 = Box::pin(budget.take(&a, 1));
        let mut a2 = Box::pin(budget.take(&a, 1));
        let mut gone = Box::pin(budget.take(&b, 1));
        let mut b1 = Box::pin(budget.take(&b, 1));
        for waiting in [&mut a1, &mut a2, &mut gone, &mut b1] {
            assert!(waiting.as_mut().now_or_never().is_none());
        }
        drop(gone);
        drop(running);
        let held = a1.now_or_never().expect("it came first");
        assert!(b1.as_mut().now_or_never().is_none());
        drop(held);
        let held = b1.now_or_never().expect("it is the turn of b");
        assert!(a2.as_mut().now_or_never().is_none());
        drop(held);
        assert!(a2.now_or_never().is_some());
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn small_requests_do_not_pass_a_large_one() {
        let budget = FairBudget::new(10);
        let (b, c) = (payer("b"), payer("c"));
        let small = budget.try_take(&payer("a"), 6).unwrap();
        let mut large = Box::pin(budget.take(&b, 8));
        let mut next = Box::pin(budget.take(&c, 1));
        assert!(large.as_mut().now_or_never().is_none());
        assert!(next.as_mut().now_or_never().is_none());
        drop(small);
        let held = large.now_or_never().expect("there is room");
        assert_eq!(held.amount(), 8);
        assert!(next.now_or_never().is_some());
    }
}
