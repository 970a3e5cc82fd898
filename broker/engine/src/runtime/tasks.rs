//! Running tasks by key, each with the queue of its commands. An entry is removed when its task
//! ends, also if the task panics.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Running tasks with commands of type `C`.
pub(crate) struct Tasks<K, C>(Arc<Mutex<HashMap<K, mpsc::Sender<C>>>>);

impl<K, C> Clone for Tasks<K, C> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, C> Default for Tasks<K, C> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Eq + Hash, C> Tasks<K, C> {
    /// Returns the queue of a task if the task is running.
    pub(crate) fn find(&self, key: K) -> Option<mpsc::Sender<C>> {
        self.0.lock().get(&key).filter(|commands| !commands.is_closed()).cloned()
    }

    /// Returns the queue of a task; starts the task if it is not running. A task that closed its
    /// queue counts as ended.
    pub(crate) fn find_or_start<T>(
        &self,
        key: K,
        commands_max: usize,
        task: impl FnOnce(mpsc::Receiver<C>) -> T,
    ) -> mpsc::Sender<C>
    where
        K: Copy + Send + 'static,
        C: Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let mut all = self.0.lock();
        if let Some(running) = all.get(&key).filter(|commands| !commands.is_closed()) {
            return running.clone();
        }
        let (commands, receiver) = mpsc::channel(commands_max);
        all.insert(key, commands.clone());
        drop(all); // the task may end while it is spawned, and then removes its entry
        let entry = Entry { tasks: self.clone(), key };
        let task = task(receiver);
        tokio::spawn(async move {
            let _entry = entry;
            task.await;
        });
        commands
    }
}

/// Waits for the next task of a set that ends without a panic; pending while the set is empty.
pub(crate) async fn next_ended<T: 'static>(tasks: &mut JoinSet<T>, work: &str) -> T {
    loop {
        match tasks.join_next().await {
            Some(Ok(outcome)) => return outcome,
            Some(Err(error)) => tracing::error!(%error, "{work} failed"),
            None => std::future::pending().await,
        }
    }
}

/// Removes the entry of a task when it is dropped.
struct Entry<K: Eq + Hash, C> {
    tasks: Tasks<K, C>,
    key: K,
}

impl<K: Eq + Hash, C> Drop for Entry<K, C> {
    fn drop(&mut self) {
        let mut all = self.tasks.0.lock();
        // the entry may belong to the next task with this key
        if all.get(&self.key).is_some_and(mpsc::Sender::is_closed) {
            all.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn the_entry_of_a_task_is_removed_when_the_task_ends_or_panics() {
        let tasks = Tasks::<u32, &str>::default();
        for last in ["end", "panic"] {
            let commands = tasks.find_or_start(7, 1, |mut commands| async move {
                assert_ne!(commands.recv().await, Some("panic"));
            });
            assert!(tasks.find(7).is_some_and(|found| found.same_channel(&commands)));
            commands.send(last).await.unwrap();
            commands.closed().await;
            assert!(tasks.0.lock().is_empty(), "{last}");
        }
    }

    #[tokio::test]
    async fn a_task_that_ends_leaves_the_entry_of_the_next_one() {
        let tasks = Tasks::<u32, ()>::default();
        let (end, ending) = oneshot::channel::<()>();
        let (ended, wait) = oneshot::channel::<()>();
        let first = tasks.find_or_start(7, 1, |mut commands| async move {
            commands.close();
            let _ = ending.await;
            drop(ended);
        });
        first.closed().await;
        assert!(tasks.find(7).is_none());
        let second = tasks.find_or_start(7, 1, |mut commands| async move {
            commands.recv().await;
        });
        end.send(()).unwrap();
        assert!(wait.await.is_err());
        assert!(tasks.find(7).is_some_and(|found| found.same_channel(&second)));
    }
}
