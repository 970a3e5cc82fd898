//! Runs futures without threads or clocks. A future reaches the world by sending it a [`Job`].

use crate::World;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Something that happens in the world.
pub(crate) type Job = Box<dyn FnOnce(&mut World) + Send>;

/// Jobs by the time at which they are due. Those of one time keep their order.
#[derive(Default)]
pub(crate) struct Agenda(BTreeMap<u64, VecDeque<Job>>);

impl Agenda {
    pub(crate) fn add(&mut self, due: u64, job: impl FnOnce(&mut World) + Send + 'static) {
        self.0.entry(due).or_default().push_back(Box::new(job));
    }

    pub(crate) fn take_due(&mut self, now: u64) -> Option<Job> {
        let mut first = self.0.first_entry().filter(|first| *first.key() <= now)?;
        let job = first.get_mut().pop_front();
        if first.get().is_empty() {
            first.remove();
        }
        job
    }
}

#[derive(Default)]
struct Inbox {
    jobs: Mutex<VecDeque<Job>>,
    spawned: Mutex<Vec<BoxFuture<'static, ()>>>,
    is_woken: AtomicBool,
}

impl Wake for Inbox {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
    }
}

/// The way from the futures of one process to the world.
#[derive(Clone, Default)]
pub(crate) struct Link(Arc<Inbox>);

impl Link {
    pub(crate) fn send(&self, job: impl FnOnce(&mut World) + Send + 'static) {
        self.0.jobs.lock().push_back(Box::new(job));
    }

    /// Sends a job, and waits for its reply. There is none if the sender is dropped.
    pub(crate) fn request<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut World, oneshot::Sender<T>) + Send + 'static,
    ) -> BoxFuture<'static, Option<T>> {
        let (sender, reply) = oneshot::channel();
        self.send(move |world| job(world, sender));
        reply.map(Result::ok).boxed()
    }

    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawned.lock().push(task);
        self.0.is_woken.store(true, Ordering::Relaxed);
    }
}

/// The futures of one process.
#[derive(Default)]
pub(crate) struct Tasks {
    pub(crate) link: Link,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Tasks {
    /// Returns the next job of a future; `None` once all futures wait.
    pub(crate) fn next_job(&mut self) -> Option<Job> {
        let inbox = &self.link.0;
        while inbox.is_woken.swap(false, Ordering::Relaxed) {
            self.running.extend(std::mem::take(&mut *inbox.spawned.lock()));

            let waker = Waker::from(inbox.clone());
            let mut context = Context::from_waker(&waker);
            while self.running.poll_next_unpin(&mut context) == Poll::Ready(Some(())) {}
        }
        inbox.jobs.lock().pop_front()
    }
}

impl Drop for Tasks {
    /// Jobs and futures may hold the link, and so each other.
    fn drop(&mut self) {
        self.running.clear();
        drop(std::mem::take(&mut *self.link.0.spawned.lock()));
        drop(std::mem::take(&mut *self.link.0.jobs.lock()));
    }
}
