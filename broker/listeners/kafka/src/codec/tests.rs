//! Proofs of the codec, over random messages of every API and version.

use super::*;

/// A seeded source of numbers.
pub(super) struct Dice(u64);

impl Dice {
    fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.0.rotate_left(29) ^ self.0 >> 33
    }

    fn below(&mut self, bound: usize) -> usize {
        self.roll() as usize % bound
    }
}

/// A type with random values.
pub(super) trait Sample {
    fn sample(dice: &mut Dice) -> Self;
}

macro_rules! samples {
    ($dice:ident: $($type:ty => $value:expr,)*) => {$(
        impl Sample for $type {
            fn sample($dice: &mut Dice) -> Self {
                $value
            }
        }
    )*};
}

samples! { dice:
    bool => dice.below(2) == 0,
    i8 => dice.roll() as i8,
    i16 => dice.roll() as i16,
    i32 => dice.roll() as i32,
    i64 => dice.roll() as i64,
    Code => Code(dice.roll() as i16),
    Uuid => Uuid(std::array::from_fn(|_| dice.roll() as u8)),
    Text => ["", "a", "né", "text"][dice.below(4)].repeat([1, 40][dice.below(2)]).into(),
    Bytes => vec![b'x'; [0, 3, 1_100][dice.below(3)]].into(),
    Records => Records(Vec::sample(dice)),
}

impl<T: Sample> Sample for Option<T> {
    fn sample(dice: &mut Dice) -> Self {
        (dice.below(4) > 0).then(|| T::sample(dice))
    }
}

impl<T: Sample> Sample for Vec<T> {
    fn sample(dice: &mut Dice) -> Self {
        (0..dice.below(3)).map(|_| T::sample(dice)).collect()
    }
}

/// Returns the bytes of a frame after its length, which must be right.
fn body(frame: &Frame) -> Bytes {
    let mut bytes = Bytes::from(frame.to_vec());
    assert_eq!(*bytes.split_to(4), (bytes.len() as u32).to_be_bytes());
    bytes
}

#[test]
fn records_are_copied_neither_from_a_request_nor_into_a_response() {
    let batch = Bytes::from(vec![7; 4_096]);
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.clone()) }];
    let topic_data = vec![TopicProduceData { partition_data, ..Default::default() }];
    let request = ProduceRequest { topic_data, ..Default::default() };
    for version in ProduceRequest::VERSIONS {
        let frame = body(&encode_request(&Header { version, ..Default::default() }, &request));
        let decoded = decode_request::<ProduceRequest>(frame.clone()).unwrap().request;
        let records = decoded.topic_data[0].partition_data[0].records.as_ref().unwrap();
        assert!(*records == batch && frame.as_ptr_range().contains(&records.as_ptr()));
    }
    let records = Records(vec![Bytes::from_static(&[0; 16]), batch.clone()]);
    let partitions = vec![PartitionData { records, ..Default::default() }];
    let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
    let response = FetchResponse { responses, ..Default::default() };
    for version in FetchRequest::VERSIONS {
        let frame = encode_response::<FetchRequest>(version, 0, &response);
        assert!(frame.parts().any(|part| part.as_ptr_range() == batch.as_ptr_range()));
        assert!(frame.own_bytes() < 128);
    }
}
