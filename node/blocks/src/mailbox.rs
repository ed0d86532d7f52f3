//! The bounded mailbox of a worker. Unlike those of ractor, it outlasts the worker's restarts.

use std::collections::VecDeque;
use std::time::Duration;

use storage::StorageError;
use tokio::sync::{oneshot, watch};

use super::agreed::try_again;

/// A worker asks one thing at a time, so only operators can fill a mailbox.
const REQUESTS_MAX: usize = 16;

/// Asks the listing worker for a list of all blocks that began at this cluster time or later.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListSince(pub i64);

impl ListSince {
    /// No list that has begun will do.
    pub(crate) const NOW: ListSince = ListSince(i64::MAX);
}

/// It takes either requests with [`Mailbox::ask`], or notices with [`Mailbox::tell`].
#[derive(Clone)]
pub struct Mailbox<M>(watch::Sender<VecDeque<M>>);

pub struct Reply<T>(oneshot::Sender<T>);

impl<T> Reply<T> {
    pub fn send(self, response: T) {
        let _ = self.0.send(response);
    }

    /// Does the work, unless the caller has given up while its request waited.
    pub async fn with(self, work: impl Future<Output = T>) {
        if !self.0.is_closed() {
            self.send(work.await);
        }
    }
}

impl<M> Default for Mailbox<M> {
    fn default() -> Mailbox<M> {
        Mailbox(watch::Sender::default())
    }
}

impl<M: Ord> Mailbox<M> {
    /// Only the greatest notice waits, so it must imply the lesser ones.
    pub fn tell(&self, notice: M) {
        self.0.send_modify(|queue| {
            *queue = queue.pop_front().max(Some(notice)).into_iter().collect()
        });
    }
}

impl<M> Mailbox<M> {
    pub(super) async fn ask<T>(
        &self,
        request: impl FnOnce(Reply<T>) -> M,
    ) -> Result<T, StorageError> {
        let (reply, response) = oneshot::channel();
        let is_sent = self.0.send_if_modified(|queue| {
            (queue.len() < REQUESTS_MAX).then(|| queue.push_back(request(Reply(reply)))).is_some()
        });
        if !is_sent {
            return Err(try_again(format!("{REQUESTS_MAX} such requests wait on this node")));
        }
        response.await.map_err(|_| try_again("the worker for this request has stopped"))
    }

    pub fn take(&self) -> Option<M> {
        let mut first = None;
        self.0.send_modify(|queue| first = queue.pop_front());
        first
    }

    /// Waits until there is a message, or the time is over.
    pub fn wait(&self, time: Duration) -> impl Future<Output = ()> + use<M> {
        let mut queue = self.0.subscribe();
        async move { _ = tokio::time::timeout(time, queue.wait_for(|it| !it.is_empty())).await }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_the_greatest_notice_waits() {
        let mailbox = Mailbox::default();
        [5, 9, 7].into_iter().for_each(|since_ms| mailbox.tell(ListSince(since_ms)));
        assert_eq!([mailbox.take(), mailbox.take()], [Some(ListSince(9)), None]);
    }

    #[tokio::test]
    async fn a_full_mailbox_refuses_and_abandoned_requests_are_not_served() {
        let mailbox = Mailbox::<Reply<()>>::default();
        for _ in 0..REQUESTS_MAX {
            assert!(mailbox.ask(|reply| reply).now_or_never().is_none());
        }
        let refused = mailbox.ask(|reply| reply).await.unwrap_err();
        assert!(refused.to_string().contains("16 such requests"), "{refused}");
        mailbox.take().unwrap().with(async { panic!("nobody waits for this") }).await;
    }

    #[tokio::test]
    async fn a_worker_that_fails_ends_the_wait_of_its_caller() {
        let mailbox = Mailbox::<Reply<()>>::default();
        let failing = mailbox.wait(Duration::MAX).map(|()| drop(mailbox.take()));
        let ((), asked) = tokio::join!(failing, mailbox.ask(|reply| reply));
        assert!(asked.unwrap_err().to_string().contains("has stopped"));
    }
}
