//! The wire format: its agreement with pika, and its bounds.

use proptest::prelude::*;
use weir_amqp::codec::*;

const FRAME_MAX: u32 = 128 << 10;

/// Frames on channel 7 with their decoded forms. `frames.py` has written them with pika 1.5.2.
fn of_pika() -> impl Iterator<Item = (Vec<u8>, &'static str)> {
    include_str!("frames.txt").lines().map(|line| {
        let (hex, decoded) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        ((0..hex.len()).step_by(2).map(byte).collect(), decoded)
    })
}

fn encoded(frame: Frame<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    frame.encode(&mut out);
    out
}

fn framed(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind, 0, 1][..], &(payload.len() as u32).to_be_bytes(), payload, &[206]].concat()
}

#[test]
fn every_method_and_property_has_the_bytes_that_pika_gives_it() {
    for (bytes, decoded) in of_pika() {
        let (frame, size) = Frame::decode(&bytes, FRAME_MAX).expect(decoded).unwrap();
        assert_eq!(format!("{:?}", frame.payload), decoded);
        assert_eq!((frame.channel, size), (7, bytes.len()));
        assert_eq!(encoded(frame), bytes, "{decoded}");
    }
}

#[test]
fn a_part_of_a_frame_waits_for_more_and_a_part_of_a_payload_is_refused() {
    for (bytes, decoded) in of_pika() {
        for end in 0..bytes.len() {
            assert_eq!(Frame::decode(&bytes[..end], FRAME_MAX), Ok(None), "{decoded}");
        }
        for end in 7..bytes.len() - 1 {
            let short = framed(bytes[0], &bytes[7..end]);
            assert_eq!(Frame::decode(&short, FRAME_MAX), Err(Malformed::Truncated), "{decoded}");
        }
    }
}

#[test]
fn wrong_frames_are_refused_with_their_reason() {
    let header = |class: u8, flags: u8| [&[0, class][..], &[0; 11], &[flags]].concat();
    let too_large = Malformed::TooLarge { bytes: u64::from(u32::MAX) + 8, max: FRAME_MAX };
    for (bytes, reason) in [
        (b"GET / HTTP/1.1".to_vec(), Malformed::FrameType(b'G')),
        (vec![3, 0, 1, 255, 255, 255, 255], too_large),
        (vec![8, 0, 0, 0, 0, 0, 0, 0], Malformed::FrameEnd(0)),
        (framed(8, &[0]), Malformed::Trailing(1)),
        (framed(1, &[0, 90, 0, 10, 0, 0]), Malformed::Trailing(2)),
        (framed(1, &[0, 90, 0, 12]), Malformed::Method { class: 90, method: 12 }),
        (framed(1, &[0, 10, 0, 21, 255, 255, 255, 255]), Malformed::Truncated),
        (framed(2, &header(50, 0)), Malformed::Properties { class: 50, flags: 0 }),
        (framed(2, &header(60, 1)), Malformed::Properties { class: 60, flags: 1 }),
    ] {
        assert_eq!(Frame::decode(&bytes, FRAME_MAX), Err(reason));
    }
    assert_eq!(Table::decode(b"\x01aF\0\0\0\x03\x01b?"), Err(Malformed::FieldType(b'?')));
}

#[test]
fn each_type_of_value_has_rabbitmqs_bytes() {
    let values: [(&[u8], Value<'_>); 17] = [
        (b"t\x01", Value::Bool(true)),
        (b"b\xff", Value::I8(-1)),
        (b"B\xff", Value::U8(255)),
        (b"s\xff\xfe", Value::I16(-2)),
        (b"u\x01\x00", Value::U16(256)),
        (b"I\xff\xff\xff\xfd", Value::I32(-3)),
        (b"i\x80\0\0\0", Value::U32(1 << 31)),
        (b"l\x80\0\0\0\0\0\0\0", Value::I64(i64::MIN)),
        (b"f\x3f\xc0\0\0", Value::F32(1.5)),
        (b"d\xc0\x04\0\0\0\0\0\0", Value::F64(-2.5)),
        (b"D\x02\0\0\x01\x3a", Value::Decimal { scale: 2, digits: 314 }),
        (b"T\0\0\0\0\0\0\0\x09", Value::Seconds(9)),
        (b"S\0\0\0\x01a", Value::Text(b"a")),
        (b"x\0\0\0\x01\xff", Value::Bytes(b"\xff")),
        (b"A\0\0\0\x01V", Value::Array(Array::decode(b"V").unwrap())),
        (b"F\0\0\0\x03\x01aV", Value::Table(Table::decode(b"\x01aV").unwrap())),
        (b"V", Value::Void),
    ];
    for (bytes, value) in values {
        let mut entry = Vec::new();
        value.encode_as(Short::truncated("n"), &mut entry);
        assert_eq!(entry, [b"\x01n", bytes].concat());
        assert_eq!(Table::decode(&entry).unwrap().get("n"), Some(value));
    }
    let long = Array::decode(b"L\0\0\0\0\0\0\0\x05").unwrap();
    assert!(long.values().eq([Value::I64(5)]));
}

#[test]
fn nesting_is_limited() {
    let nested = |levels: usize| {
        let head = |inner: usize| [&b"A"[..], &(5 * inner as u32).to_be_bytes()].concat();
        Vec::from_iter((0..levels - 1).rev().flat_map(head))
    };
    assert!(Array::decode(&nested(DEPTH_MAX)).is_ok());
    for levels in [DEPTH_MAX + 1, 1_000_000] {
        assert_eq!(Array::decode(&nested(levels)), Err(Malformed::TooDeep(DEPTH_MAX)));
    }
}

#[test]
fn a_long_text_is_truncated_between_characters() {
    assert_eq!(Short::truncated(&"é".repeat(200)).bytes(), "é".repeat(127).as_bytes());
    assert!(Short::new(&[0; 255]).is_some() && Short::new(&[0; 256]).is_none());
}

#[test]
fn a_body_is_divided_into_frames_that_fit() {
    for (bytes, parts) in [(0, 0), (1, 1), (4_088, 1), (4_089, 2), (10_000, 3)] {
        let body = Vec::from_iter((0..bytes).map(|at| at as u8));
        let mut out = Vec::new();
        write_content(1, Properties::default(), &body, FRAME_BYTES_MIN, &mut out);
        let (mut rest, mut received) = (&out[..], Vec::new());
        while let Some((frame, size)) = Frame::decode(rest, FRAME_BYTES_MIN).unwrap() {
            assert!(size <= FRAME_BYTES_MIN as usize);
            match frame.payload {
                Payload::Header(header) => assert_eq!(header.body_bytes, bytes),
                Payload::Body(part) => received.push(part),
                other => panic!("{other:?}"),
            }
            rest = &rest[size..];
        }
        assert_eq!((received.len(), received.concat()), (parts, body));
    }
}

proptest! {
    #[test]
    fn a_damaged_frame_is_decoded_without_memory_and_encodes_to_the_same_frame(
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        for (mut bytes, _) in of_pika() {
            damage.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
            let mut decoded = Ok(None);
            let allocated = allocation_counter::measure(|| decoded = Frame::decode(&bytes, FRAME_MAX));
            prop_assert_eq!(allocated.count_total, 0);
            if let Ok(Some((frame, size))) = decoded {
                let again = encoded(frame);
                prop_assert_eq!(Frame::decode(&again, FRAME_MAX), Ok(Some((frame, size))));
            }
        }
    }
}
