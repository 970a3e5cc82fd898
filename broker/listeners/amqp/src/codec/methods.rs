//! The methods of both peers. Each begins with the numbers of its class and of itself.

#![allow(missing_docs, reason = "RabbitMQ's specification describes the methods and fields")]

use super::table::Table;
use super::wire::{Malformed, Reader, Short, Writer};

macro_rules! methods {
    ($($class:literal $id:literal $name:ident $(<$life:lifetime>)? {
        $($field:ident: $type:ty),* $(,)?
    })*) => {
        $(
            #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
            pub struct $name $(<$life>)? {
                $(pub $field: $type,)*
            }

            impl<'a> From<$name $(<$life>)?> for Method<'a> {
                fn from(fields: $name $(<$life>)?) -> Self {
                    Self::$name(fields)
                }
            }
        )*

        /// Any method.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method<'a> {
            $($name($name $(<$life>)?),)*
        }

        impl<'a> Method<'a> {
            /// The numbers of its class and of itself, by which an error names its cause.
            pub fn id(&self) -> (u16, u16) {
                match self {
                    $(Self::$name(_) => ($class, $id),)*
                }
            }

            /// Its name, such as `QueueDeclare`.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)*
                }
            }

            pub(super) fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
                match (from.read()?, from.read()?) {
                    $(($class, $id) => Ok(Self::$name($name { $($field: from.read()?,)* })),)*
                    (class, method) => Err(Malformed::Method { class, method }),
                }
            }

            pub(super) fn write(self, to: &mut Writer<'_>) {
                let (class, method) = self.id();
                to.write(class);
                to.write(method);
                match self {
                    $(Self::$name($name { $($field,)* }) => { $(to.write($field);)* })*
                }
            }
        }
    };
}

methods! {
    10 10 ConnectionStart<'a> {
        version_major: u8, version_minor: u8, server_properties: Table<'a>, mechanisms: &'a [u8],
        locales: &'a [u8],
    }
    10 11 ConnectionStartOk<'a> {
        client_properties: Table<'a>, mechanism: Short<'a>, response: &'a [u8], locale: Short<'a>,
    }
    10 20 ConnectionSecure<'a> { challenge: &'a [u8] }
    10 21 ConnectionSecureOk<'a> { response: &'a [u8] }
    10 30 ConnectionTune { channel_max: u16, frame_max: u32, heartbeat: u16 }
    10 31 ConnectionTuneOk { channel_max: u16, frame_max: u32, heartbeat: u16 }
    10 40 ConnectionOpen<'a> { virtual_host: Short<'a>, capabilities: Short<'a>, insist: bool }
    10 41 ConnectionOpenOk<'a> { known_hosts: Short<'a> }
    10 50 ConnectionClose<'a> {
        reply_code: u16, reply_text: Short<'a>, class_id: u16, method_id: u16,
    }
    10 51 ConnectionCloseOk {}
    10 60 ConnectionBlocked<'a> { reason: Short<'a> }
    10 61 ConnectionUnblocked {}
    10 70 ConnectionUpdateSecret<'a> { new_secret: &'a [u8], reason: Short<'a> }
    10 71 ConnectionUpdateSecretOk {}

    20 10 ChannelOpen<'a> { out_of_band: Short<'a> }
    20 11 ChannelOpenOk<'a> { channel_id: &'a [u8] }
    20 20 ChannelFlow { active: bool }
    20 21 ChannelFlowOk { active: bool }
    20 40 ChannelClose<'a> { reply_code: u16, reply_text: Short<'a>, class_id: u16, method_id: u16 }
    20 41 ChannelCloseOk {}

    30 10 AccessRequest<'a> {
        realm: Short<'a>, exclusive: bool, passive: bool, active: bool, write: bool, read: bool,
    }
    30 11 AccessRequestOk { ticket: u16 }

    40 10 ExchangeDeclare<'a> {
        ticket: u16, exchange: Short<'a>, kind: Short<'a>, passive: bool, durable: bool,
        auto_delete: bool, internal: bool, nowait: bool, arguments: Table<'a>,
    }
    40 11 ExchangeDeclareOk {}
    40 20 ExchangeDelete<'a> { ticket: u16, exchange: Short<'a>, if_unused: bool, nowait: bool }
    40 21 ExchangeDeleteOk {}
    40 30 ExchangeBind<'a> {
        ticket: u16, destination: Short<'a>, source: Short<'a>, routing_key: Short<'a>,
        nowait: bool, arguments: Table<'a>,
    }
    40 31 ExchangeBindOk {}
    40 40 ExchangeUnbind<'a> {
        ticket: u16, destination: Short<'a>, source: Short<'a>, routing_key: Short<'a>,
        nowait: bool, arguments: Table<'a>,
    }
    40 51 ExchangeUnbindOk {}

    50 10 QueueDeclare<'a> {
        ticket: u16, queue: Short<'a>, passive: bool, durable: bool, exclusive: bool,
        auto_delete: bool, nowait: bool, arguments: Table<'a>,
    }
    50 11 QueueDeclareOk<'a> { queue: Short<'a>, message_count: u32, consumer_count: u32 }
    50 20 QueueBind<'a> {
        ticket: u16, queue: Short<'a>, exchange: Short<'a>, routing_key: Short<'a>, nowait: bool,
        arguments: Table<'a>,
    }
    50 21 QueueBindOk {}
    50 30 QueuePurge<'a> { ticket: u16, queue: Short<'a>, nowait: bool }
    50 31 QueuePurgeOk { message_count: u32 }
    50 40 QueueDelete<'a> {
        ticket: u16, queue: Short<'a>, if_unused: bool, if_empty: bool, nowait: bool,
    }
    50 41 QueueDeleteOk { message_count: u32 }
    50 50 QueueUnbind<'a> {
        ticket: u16, queue: Short<'a>, exchange: Short<'a>, routing_key: Short<'a>,
        arguments: Table<'a>,
    }
    50 51 QueueUnbindOk {}

    60 10 BasicQos { prefetch_size: u32, prefetch_count: u16, global: bool }
    60 11 BasicQosOk {}
    60 20 BasicConsume<'a> {
        ticket: u16, queue: Short<'a>, consumer_tag: Short<'a>, no_local: bool, no_ack: bool,
        exclusive: bool, nowait: bool, arguments: Table<'a>,
    }
    60 21 BasicConsumeOk<'a> { consumer_tag: Short<'a> }
    60 30 BasicCancel<'a> { consumer_tag: Short<'a>, nowait: bool }
    60 31 BasicCancelOk<'a> { consumer_tag: Short<'a> }
    60 40 BasicPublish<'a> {
        ticket: u16, exchange: Short<'a>, routing_key: Short<'a>, mandatory: bool, immediate: bool,
    }
    60 50 BasicReturn<'a> {
        reply_code: u16, reply_text: Short<'a>, exchange: Short<'a>, routing_key: Short<'a>,
    }
    60 60 BasicDeliver<'a> {
        consumer_tag: Short<'a>, delivery_tag: u64, redelivered: bool, exchange: Short<'a>,
        routing_key: Short<'a>,
    }
    60 70 BasicGet<'a> { ticket: u16, queue: Short<'a>, no_ack: bool }
    60 71 BasicGetOk<'a> {
        delivery_tag: u64, redelivered: bool, exchange: Short<'a>, routing_key: Short<'a>,
        message_count: u32,
    }
    60 72 BasicGetEmpty<'a> { cluster_id: Short<'a> }
    60 80 BasicAck { delivery_tag: u64, multiple: bool }
    60 90 BasicReject { delivery_tag: u64, requeue: bool }
    60 100 BasicRecoverAsync { requeue: bool }
    60 110 BasicRecover { requeue: bool }
    60 111 BasicRecoverOk {}
    60 120 BasicNack { delivery_tag: u64, multiple: bool, requeue: bool }

    85 10 ConfirmSelect { nowait: bool }
    85 11 ConfirmSelectOk {}

    90 10 TxSelect {}
    90 11 TxSelectOk {}
    90 20 TxCommit {}
    90 21 TxCommitOk {}
    90 30 TxRollback {}
    90 31 TxRollbackOk {}
}
