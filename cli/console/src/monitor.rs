//! The task that surveys the cluster for all pages and all browsers.

use crate::group_lag::{self, GroupSummary};
use crate::history::{History, Of, Point, Sample};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use weir_admin::findings::{Finding, findings};
use weir_admin::groups;
use weir_admin::rates::{Rates, SubscriptionRate};
use weir_admin::survey::{Survey, take_survey};
use weir_client::Client;
use weir_proto::v1;

/// Time between two surveys of a cluster that answers quickly.
const INTERVAL: Duration = Duration::from_secs(2);
/// A slow survey is followed by a pause of this many times its duration, to spare the brokers.
const PAUSE_FACTOR: u32 = 4;
/// Surveys are also slow while a broker hangs, which is when users watch.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// Time over which rates are averaged.
const RATE_WINDOW_MS: u64 = 10_000;
/// Time within which the coordinators must list their groups.
const GROUPS_WITHIN: Duration = Duration::from_secs(3);
/// Longest wait for a survey that shows a change.
const RENEW_WITHIN: Duration = Duration::from_secs(3);

/// The result of a survey.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) survey: Survey,
    /// Empty after the first survey.
    pub(crate) rates: Rates,
    pub(crate) findings: Vec<Finding>,
    /// By name.
    pub(crate) groups: Vec<GroupSummary>,
    pub(crate) groups_error: Option<String>,
}

impl View {
    fn new(survey: Survey, groups: Result<Vec<v1::Group>, String>, earlier: Option<&Self>) -> Self {
        let rates = earlier.map(|earlier| Rates::between(&earlier.survey, &survey));
        let findings = findings(&survey, rates.as_ref());
        let rates = rates.unwrap_or_default();
        let groups_error = groups.as_ref().err().cloned();
        let before = earlier.map_or(&[][..], |earlier| &earlier.groups);
        let groups =
            group_lag::summarize(groups.unwrap_or_default(), &survey, before, rates.seconds);
        Self { survey, rates, findings, groups, groups_error }
    }

    /// Returns a sample of each object, unless a partition of it is not reported.
    fn samples(&self) -> HashMap<Of, Option<Sample>> {
        let sample = |level: u64, rate: SubscriptionRate| Sample {
            level: level as f32,
            published: rate.published as f32,
            acknowledged: rate.acknowledged as f32,
        };
        let mut all = HashMap::new();
        let mut total = Sample::default();
        for summary in self.survey.topics().iter().filter(|t| !t.topic.internal) {
            let name = &summary.topic.name;
            let published = self.rates.topic(name).messages;
            let own = sample(summary.bytes, SubscriptionRate { published, ..Default::default() });
            total.published += own.published;
            all.insert(Of::Topic(name.clone()), (summary.unreported == 0).then_some(own));
        }
        for summary in self.survey.subscriptions().iter().filter(|s| !s.subscription.internal) {
            let name = &summary.subscription.name;
            let own = sample(summary.backlog, self.rates.subscription(name));
            total.level += own.level;
            total.acknowledged += own.acknowledged;
            all.insert(Of::Subscription(name.clone()), (summary.unreported == 0).then_some(own));
        }
        for summary in &self.groups {
            let own = summary.rate.filter(|_| summary.unreported == 0);
            let own = own.map(|rate| sample(summary.lag, rate));
            all.insert(Of::Group(summary.group.name.clone()), own);
        }
        all.insert(Of::Cluster, Some(total));
        all
    }
}

/// The last view, and the failure of the surveys since then.
#[derive(Clone, Default)]
pub(crate) struct Latest {
    pub(crate) view: Arc<View>,
    pub(crate) error: Option<String>,
    /// Start of the last survey that has ended.
    begun: Option<Instant>,
}

pub(crate) struct Monitor {
    client: Client,
    latest: watch::Sender<Latest>,
    history: Mutex<History>,
    wanted: Notify,
    started: Once,
}

impl Monitor {
    pub(crate) fn new(client: Client) -> Arc<Self> {
        Arc::new(Self {
            client,
            latest: watch::Sender::new(Latest::default()),
            history: Mutex::default(),
            wanted: Notify::new(),
            started: Once::new(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        self.started.call_once(|| drop(tokio::spawn(self.clone().run())));
    }

    /// Returns the latest result. It waits only for the first survey.
    pub(crate) async fn latest(self: &Arc<Self>) -> Latest {
        self.start();
        let _ = self.latest.subscribe().wait_for(|latest| latest.begun.is_some()).await;
        self.latest.borrow().clone()
    }

    /// Waits for a survey that begins after this call.
    pub(crate) async fn renew(&self) {
        let now = Some(Instant::now());
        self.wanted.notify_one();
        let mut latest = self.latest.subscribe();
        let _ = timeout(RENEW_WITHIN, latest.wait_for(|latest| latest.begun >= now)).await;
    }

    pub(crate) fn points(&self, of: &Of, span: usize) -> Vec<Point> {
        self.history.lock().points(of, span)
    }

    async fn run(self: Arc<Self>) {
        let mut window: VecDeque<Arc<View>> = VecDeque::new();
        loop {
            let begun = Instant::now();
            let (view, error) = match self.survey(window.front().map(Arc::as_ref)).await {
                Ok(view) => (Arc::new(view), None),
                Err(error) => (self.latest.borrow().view.clone(), Some(error.to_string())),
            };
            if error.is_some() {
                window.clear();
                self.history.lock().record(weir_proto::now_ms(), HashMap::new(), |_| true);
            } else {
                self.record(&view);
                slide(&mut window, view.clone());
            }
            self.latest.send_replace(Latest { view, error, begun: Some(begun) });
            let pause = (begun.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
            let pause = pause.max(INTERVAL.saturating_sub(begun.elapsed()));
            let _ = timeout(pause, self.wanted.notified()).await;
        }
    }

    async fn survey(&self, earlier: Option<&View>) -> Result<View, weir_client::Error> {
        let survey = take_survey(&self.client).await?;
        let groups = match timeout(GROUPS_WITHIN, groups::list(&self.client)).await {
            Ok(listed) => listed.map_err(|error| error.to_string()),
            Err(_) => Err("a coordinator does not answer".to_owned()),
        };
        Ok(View::new(survey, groups, earlier))
    }

    fn record(&self, view: &View) {
        if view.rates.seconds > 0.0 {
            let samples = view.samples();
            let may_exist = |of: &Of| view.groups_error.is_some() && matches!(of, Of::Group(_));
            self.history.lock().record(view.survey.taken_ms, samples, may_exist);
        }
    }
}

/// Adds a view to those from which rates are computed: a few, of which the first is about
/// [`RATE_WINDOW_MS`] old.
fn slide(window: &mut VecDeque<Arc<View>>, view: Arc<View>) {
    let now_ms = view.survey.taken_ms;
    let age_ms = |view: &Arc<View>| now_ms.abs_diff(view.survey.taken_ms);
    if window.back().is_none_or(|last| age_ms(last) >= RATE_WINDOW_MS / 6) {
        window.push_back(view);
    }
    let next_ms = INTERVAL.as_millis() as u64;
    while window.get(1).is_some_and(|second| age_ms(second) + next_ms >= RATE_WINDOW_MS) {
        window.pop_front();
    }
}
