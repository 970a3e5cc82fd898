//! Performs the steps of a scenario. All clients share one thread, and so one order of events.

mod admin;
mod amqp;
mod brokers;
mod clients;
mod declare;
mod link;
mod native;
mod pipeline;
mod receive;
mod scene;

use self::amqp::AmqpLink;
use self::brokers::Brokers;
use self::native::SubscriberLink;
use self::pipeline::PipelineLink;
use self::receive::ReceiveLink;
use self::scene::Scene;
use crate::history::{History, Outage};
use crate::scenario::arrangement::{Arrangement, SubscriptionId};
use crate::scenario::steps::{Burst, Fault, Manner, Protocol, Step, Worker};
use crate::verdict;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep;
use weir_client::producer::Producer;
use weir_harness::{PATIENCE, setting};

const SURVEY_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn perform(arrangement: &Arrangement, steps: &[Step]) -> History {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let fills_disks =
            steps.iter().any(|step| matches!(step, Step::Fail { fault: Fault::FullDisk, .. }));
        let brokers = Brokers::start(arrangement, fills_disks).await;
        let scene = Rc::new(Scene::new(arrangement.clone(), brokers.ports.clone()));
        declare::all(&scene).await;

        let mut run = Run {
            scene: scene.clone(),
            brokers,
            tasks: JoinSet::new(),
            workers: Vec::new(),
            native_bursts: 0,
        };
        tokio::select! {
            history = run.perform(steps) => history,
            () = keep_surveying(&scene) => unreachable!(),
        }
    })
}

async fn keep_surveying(scene: &Scene) {
    loop {
        admin::survey(scene).await;
        sleep(SURVEY_INTERVAL).await;
    }
}

struct Run {
    scene: Rc<Scene>,
    brokers: Brokers,
    tasks: JoinSet<()>,
    /// A worker leaves when its entry is dropped.
    workers: Vec<(SubscriptionId, watch::Sender<()>)>,
    /// Counts those outside transactions, which use `PublishMessages` and the Rust client in turns.
    native_bursts: usize,
}

impl Run {
    async fn perform(&mut self, steps: &[Step]) -> History {
        for step in steps {
            self.step(step.clone()).await;
        }

        // Messages prove that they were waiting by reaching a worker without flaws.
        self.workers.clear();
        let earlier_tasks = std::mem::take(&mut self.tasks);
        for subscription in 0..self.scene.arrangement.subscriptions.len() {
            let is_queue = self.scene.arrangement.is_queue(subscription);
            let protocol = if is_queue { Protocol::Amqp } else { Protocol::Subscriber };
            self.join(Worker { subscription, protocol, prefetch: 50, ..Default::default() });
        }
        earlier_tasks.join_all().await;

        let mut history = self.drained().await;
        if self.scene.arrangement.has_archive {
            let cold_records = admin::cold_records(&self.scene).await;
            let backlogs = history.cold_backlogs.len();
            println!("cold: {cold_records} records, and the backlogs of {backlogs} subscriptions");
        }
        history.logs = admin::logs(&self.scene).await;

        self.brokers.assert_running();
        self.brokers.print_offers().await;
        self.workers.clear();
        std::mem::take(&mut self.tasks).join_all().await;
        history
    }

    /// Returns the history once no message is owed, or their number has long stopped falling.
    async fn drained(&self) -> History {
        let patience = Duration::from_secs(setting("DRAIN_SECONDS", PATIENCE.as_secs()));
        let mut fewest = usize::MAX;
        let mut last_progress = Instant::now();
        loop {
            sleep(2 * SURVEY_INTERVAL).await;
            let history = self.scene.record(|history, _| history.clone());
            let owed = verdict::owed(&self.scene.arrangement, &history);

            if owed < fewest {
                fewest = owed;
                last_progress = Instant::now();
            }
            if owed == 0 || last_progress.elapsed() > patience {
                return history;
            }
        }
    }

    fn spawn(&mut self, task: impl AsyncFnOnce(&Scene) + 'static) {
        let scene = self.scene.clone();
        self.tasks.spawn_local(async move { task(&scene).await });
    }

    fn join(&mut self, worker: Worker) {
        let (sender, dismissal) = watch::channel(());
        self.workers.push((worker.subscription, sender));
        self.spawn(async move |scene| match worker.protocol {
            Protocol::Amqp => clients::work::<AmqpLink>(scene, &worker, dismissal).await,
            Protocol::Subscriber => {
                clients::work::<SubscriberLink>(scene, &worker, dismissal).await
            }
            Protocol::Receive => clients::work::<ReceiveLink>(scene, &worker, dismissal).await,
        });
    }

    fn publish(&mut self, burst: Burst) {
        let may_pipeline = burst.amqp_broker.is_none()
            && matches!(burst.manner, Manner::AtOnce | Manner::OneByOne);
        let is_pipelined = may_pipeline && self.native_bursts.is_multiple_of(2);
        self.native_bursts += usize::from(may_pipeline);

        self.spawn(async move |scene| match burst.amqp_broker {
            Some(_) => clients::publish::<AmqpLink>(scene, &burst).await,
            None if is_pipelined => clients::publish::<PipelineLink>(scene, &burst).await,
            None => clients::publish::<Producer>(scene, &burst).await,
        });
    }

    async fn step(&mut self, step: Step) {
        match step {
            Step::Wait(duration) => sleep(duration).await,
            Step::Publish(burst) => self.publish(burst),
            Step::Join(worker) => self.join(worker),
            Step::Leave(subscription) => {
                if let Some(index) = self.workers.iter().position(|(id, _)| *id == subscription) {
                    self.workers.remove(index);
                }
            }
            Step::Redrive(id) => self.spawn(async move |scene| admin::redrive(scene, id).await),
            Step::Pause(id, duration) => self.spawn(async move |scene| {
                declare::subscription(scene, id, true).await;
                sleep(duration).await;
                declare::subscription(scene, id, false).await;
            }),
            Step::Fail { brokers, fault } => {
                let begun = self.scene.now();
                self.brokers.fail(&brokers, fault).await;
                self.scene.record(|history, now| {
                    history.outages.push(Outage {
                        brokers,
                        fault,
                        begun,
                        down: now..now,
                        recovered: now,
                    });
                });
            }
            Step::Recover => {
                let restarted = self.scene.now();
                self.brokers.recover().await;
                self.scene.record(|history, now| {
                    let outage = history.outages.last_mut().unwrap();
                    if outage.fault != Fault::FullDisk {
                        outage.down.end = restarted;
                    }
                    outage.recovered = now;
                });
            }
        }
    }
}
