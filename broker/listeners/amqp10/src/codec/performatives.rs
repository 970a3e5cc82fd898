//! The fields of performatives and other composite types, in the order of the specification. One
//! table generates the structs in [`read`] and [`mod@write`].
//!
//! A row `name: Written => Read` gives the type in which the broker writes a field, and the type to
//! which it converts a client's value. Without `=> Read`, the value remains an [`Item`].

use super::codes;
use super::encode::{Binary, Described, Encode, List, Map, Symbol, Symbols, Timestamp};
use super::frame::write_frame;
use super::item::{Fields, Item, Scalar};

/// A field that can hold values of several types.
type Any<'a> = &'a dyn Encode;

/// A described list that the broker writes.
pub trait Composite {
    /// The number of its descriptor.
    const CODE: u64;

    /// Calls `consume` with the fields, up to the last one that is set.
    fn with_fields(&self, consume: impl FnOnce(&[&dyn Encode]));

    /// Appends a frame that has this value as its performative.
    fn write_frame(&self, channel: u16, payload: &[u8], out: &mut Vec<u8>) {
        self.with_fields(|fields| write_frame(channel, Self::CODE, fields, payload, out));
    }
}

/// Converts a client's value. An integer may have any width, and text may be a string or a symbol.
/// A value that does not fit counts as omitted.
trait FromItem<'a> {
    fn from_item(item: Item<'a>) -> Self;
}

macro_rules! conversions {
    ($($type:ty: $convert:path,)*) => {$(
        impl<'a> FromItem<'a> for $type {
            fn from_item(item: Item<'a>) -> Self {
                $convert(item)
            }
        }
    )*};
}

conversions! {
    Item<'a>: std::convert::identity,
    bool: Item::is_true,
    Option<u8>: Item::integer,
    Option<u32>: Item::integer,
    Option<u64>: Item::integer,
    Option<&'a str>: Item::text,
    Option<&'a [u8]>: Item::binary,
}

macro_rules! read_type {
    ($lifetime:lifetime) => { Item<$lifetime> };
    ($lifetime:lifetime, $type:ty) => { $type };
}

macro_rules! composites {
    ($($name:ident $(<$lifetime:lifetime>)? = $code:ident {
        $($field:ident: $written:ty $(=> $read:ty)?,)*
    })*) => {
        /// The position of each field in its list.
        #[expect(non_camel_case_types, reason = "the variants are the names of fields")]
        pub(crate) mod position {
            $(pub(crate) enum $name { $($field,)* })*
        }

        /// Composite values from a client. They borrow the bytes of their frame.
        pub mod read {
            use super::*;

            $(
                #[doc = concat!("The fields of [`codes::", stringify!($code), "`].")]
                #[derive(Clone, Copy, Debug, Default)]
                pub struct $name<'a> {
                    $(#[doc = stringify!($field)] pub $field: read_type!('a $(, $read)?),)*
                }

                impl<'a> From<&Fields<'a>> for $name<'a> {
                    fn from(fields: &Fields<'a>) -> Self {
                        Self {
                            $($field: FromItem::from_item(fields[position::$name::$field as usize]),)*
                        }
                    }
                }
            )*
        }

        /// Composite values to a client. `None` omits a field.
        pub mod write {
            use super::*;

            $(
                #[doc = concat!("The fields of [`codes::", stringify!($code), "`].")]
                #[derive(Default)]
                pub struct $name $(<$lifetime>)? {
                    $(#[doc = stringify!($field)] pub $field: Option<$written>,)*
                }

                impl $(<$lifetime>)? Composite for $name $(<$lifetime>)? {
                    const CODE: u64 = codes::$code;

                    fn with_fields(&self, consume: impl FnOnce(&[&dyn Encode])) {
                        let fields: &[&dyn Encode] = &[$(&self.$field),*];
                        let last = [$(self.$field.is_some()),*].iter().rposition(|is_set| *is_set);
                        consume(&fields[..last.map_or(0, |last| last + 1)]);
                    }
                }

                impl $(<$lifetime>)? Encode for $name $(<$lifetime>)? {
                    fn encode(&self, out: &mut Vec<u8>) {
                        self.with_fields(|fields| Described(Self::CODE, List(fields)).encode(out));
                    }
                }
            )*
        }
    };
}

composites! {
    // Part 2: transport
    Open<'a> = OPEN {
        container_id: &'a str => Option<&'a str>,
        hostname: &'a str => Option<&'a str>,
        max_frame_size: u32 => Option<u32>,
        channel_max: u16,
        idle_time_out: u32 => Option<u64>,
        outgoing_locales: Symbols<'a>,
        incoming_locales: Symbols<'a>,
        offered_capabilities: Symbols<'a>,
        desired_capabilities: Symbols<'a>,
        properties: Map<'a>,
    }
    Begin<'a> = BEGIN {
        remote_channel: u16,
        next_outgoing_id: u32 => Option<u32>,
        incoming_window: u32 => Option<u32>,
        outgoing_window: u32,
        handle_max: u32,
        offered_capabilities: Symbols<'a>,
        desired_capabilities: Symbols<'a>,
        properties: Map<'a>,
    }
    Attach<'a> = ATTACH {
        name: &'a str => Option<&'a str>,
        handle: u32 => Option<u32>,
        is_receiver: bool => bool, // `role` in the specification
        snd_settle_mode: u8 => Option<u8>,
        rcv_settle_mode: u8 => Option<u8>,
        source: Any<'a>,
        target: Any<'a>,
        unsettled: Any<'a>,
        incomplete_unsettled: bool,
        initial_delivery_count: u32 => Option<u32>,
        max_message_size: u64,
        offered_capabilities: Symbols<'a>,
        desired_capabilities: Symbols<'a>,
        properties: Map<'a>,
    }
    Flow<'a> = FLOW {
        next_incoming_id: u32 => Option<u32>,
        incoming_window: u32 => Option<u32>,
        next_outgoing_id: u32,
        outgoing_window: u32,
        handle: u32 => Option<u32>,
        delivery_count: u32 => Option<u32>,
        link_credit: u32 => Option<u32>,
        available: u32,
        drain: bool => bool,
        echo: bool => bool,
        properties: Map<'a>,
    }
    Transfer<'a> = TRANSFER {
        handle: u32 => Option<u32>,
        delivery_id: u32 => Option<u32>,
        delivery_tag: Binary<'a>,
        message_format: u32 => Option<u32>,
        settled: bool => bool,
        more: bool => bool,
        rcv_settle_mode: u8,
        state: Any<'a>,
        resume: bool => bool,
        aborted: bool => bool,
        batchable: bool,
    }
    Disposition<'a> = DISPOSITION {
        is_receiver: bool => bool, // `role` in the specification
        first: u32 => Option<u32>,
        last: u32 => Option<u32>,
        settled: bool => bool,
        state: Any<'a>,
        batchable: bool,
    }
    Detach<'a> = DETACH {
        handle: u32 => Option<u32>,
        closed: bool => bool,
        error: Any<'a>,
    }
    End<'a> = END {
        error: Any<'a>,
    }
    Close<'a> = CLOSE {
        error: Any<'a>,
    }
    Error<'a> = ERROR {
        condition: Symbol<'a> => Option<&'a str>,
        description: &'a str => Option<&'a str>,
        info: Map<'a>,
    }

    // Part 3: messaging
    Header = MESSAGE_HEADER {
        durable: bool => bool,
        priority: u8 => Option<u8>,
        ttl: u32,
        first_acquirer: bool,
        delivery_count: u32,
    }
    Properties<'a> = PROPERTIES {
        message_id: Scalar<'a>,
        user_id: Binary<'a>,
        to: &'a str,
        subject: &'a str,
        reply_to: &'a str,
        correlation_id: Scalar<'a>,
        content_type: Symbol<'a>,
        content_encoding: Symbol<'a>,
        absolute_expiry_time: Timestamp,
        creation_time: Timestamp,
        group_id: &'a str,
        group_sequence: u32,
        reply_to_group_id: &'a str,
    }
    Rejected<'a> = REJECTED {
        error: Any<'a>,
    }
    Modified<'a> = MODIFIED {
        delivery_failed: bool => bool,
        undeliverable_here: bool => bool,
        message_annotations: Map<'a>,
    }
    Source<'a> = SOURCE {
        address: &'a str => Option<&'a str>,
        durable: u32 => Option<u32>,
        expiry_policy: Symbol<'a>,
        timeout: u32,
        dynamic: bool => bool,
        dynamic_node_properties: Map<'a>,
        distribution_mode: Symbol<'a> => Option<&'a str>,
        filter: Map<'a>,
        default_outcome: Any<'a>,
        outcomes: Symbols<'a>,
        capabilities: Symbols<'a>,
    }
    Target<'a> = TARGET {
        address: &'a str,
        durable: u32,
        expiry_policy: Symbol<'a>,
        timeout: u32,
        dynamic: bool,
        dynamic_node_properties: Map<'a>,
        capabilities: Symbols<'a>,
    }

    // Part 4: transactions
    Coordinator<'a> = COORDINATOR {
        capabilities: Symbols<'a>,
    }
    Declare<'a> = DECLARE {
        global_id: Any<'a>,
    }
    Discharge<'a> = DISCHARGE {
        txn_id: Binary<'a> => Option<&'a [u8]>,
        fail: bool => bool,
    }
    Declared<'a> = DECLARED {
        txn_id: Binary<'a>,
    }
    TransactionalState<'a> = TRANSACTIONAL {
        txn_id: Binary<'a> => Option<&'a [u8]>,
        outcome: Any<'a>,
    }

    // Part 5: security
    SaslMechanisms<'a> = SASL_MECHANISMS {
        sasl_server_mechanisms: Symbols<'a>,
    }
    SaslInit<'a> = SASL_INIT {
        mechanism: Symbol<'a> => Option<&'a str>,
        initial_response: Binary<'a> => Option<&'a [u8]>,
        hostname: &'a str,
    }
    SaslOutcome<'a> = SASL_OUTCOME {
        code: u8,
        additional_data: Binary<'a>,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(value: impl Encode) -> Vec<u8> {
        let mut bytes = Vec::new();
        value.encode(&mut bytes);
        bytes
    }

    #[test]
    fn omitted_fields_are_null_in_the_middle_and_absent_at_the_end() {
        let transfer =
            write::Transfer { handle: Some(7), settled: Some(false), ..Default::default() };
        assert_eq!(
            encoded(transfer),
            b"\0\x53\x14\xd0\0\0\0\x0a\0\0\0\x05\x52\x07\x40\x40\x40\x42"
        );
        assert_eq!(encoded(write::End::default()), b"\0\x53\x17\xd0\0\0\0\x04\0\0\0\0");
    }

    #[test]
    fn integers_may_have_any_width_and_text_may_be_a_symbol() {
        let bytes = encoded(List(&[&Symbol("link"), &Scalar::Long(7), &true, &1_u64]));
        let attach = read::Attach::from(&Item::whole(&bytes).unwrap().fields());

        assert_eq!(attach.name, Some("link"));
        assert_eq!(attach.handle, Some(7));
        assert_eq!(attach.snd_settle_mode, Some(1));
        assert!(attach.is_receiver);
        assert!(attach.source.is_null());
    }

    #[test]
    fn unfit_values_count_as_omitted_and_extra_fields_are_ignored() {
        let bytes = encoded(List(&[&u64::MAX, &"true", &(), &"extra"]));
        let detach = read::Detach::from(&Item::whole(&bytes).unwrap().fields());

        assert_eq!(detach.handle, None);
        assert!(!detach.closed);
    }
}
