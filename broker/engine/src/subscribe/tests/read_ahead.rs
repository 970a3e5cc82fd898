//! The memory of the batches that many subscriptions read ahead, in simulated time.

use super::*;
use weir_core::machine::metadata::state::Start;

#[test]
fn backlogs_that_exceed_the_memory_together_delay_no_consumer() {
    // Many small batches, and such that one for each subscription is too much.
    for (batches, bytes) in [(20, 100_000), (2, 1_000_000)] {
        run(&Arc::default(), 1, async |rig| {
            let record =
                |_| Record { value: Some(vec![0; bytes / 2].into()), ..Default::default() };
            for _ in 0..batches {
                rig.publish(2, record).await.unwrap();
            }
            let names = Vec::from_iter((0..200).map(|number| format!("s{number}")));
            for name in &names {
                rig.subscribe(name, |spec| spec.start = Start::Earliest.into()).await;
            }

            for offset in 0..2 {
                for name in &names {
                    let answers = rig.engine.budget.answers(Default::default());
                    let (place, wait) = (rig.place(name), Duration::from_millis(10));
                    let pull =
                        rig.subscriptions.pull(&place, "p", 1, wait, Default::default(), &answers);
                    let (messages, held) = pull.await.unwrap();
                    held.into_iter().for_each(|(_, release)| release.cancel());

                    let offsets = Vec::from_iter(messages.iter().map(|message| message.offset));
                    assert_eq!(offsets, [offset], "{name}, with batches of {bytes} bytes");
                }
            }
        });
    }
}
