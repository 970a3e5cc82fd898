//! The descriptors of described types. A peer may send the number or the name.

macro_rules! codes {
    ($($code:literal $name:ident $symbol:literal,)*) => {
        $(#[doc = concat!("`", $symbol, "`")] pub const $name: u64 = $code;)*

        /// The number for a name.
        pub(super) fn of(symbol: &str) -> Option<u64> {
            match symbol {
                $($symbol => Some($name),)*
                _ => None,
            }
        }
    };
}

codes! {
    0x10 OPEN "amqp:open:list",
    0x11 BEGIN "amqp:begin:list",
    0x12 ATTACH "amqp:attach:list",
    0x13 FLOW "amqp:flow:list",
    0x14 TRANSFER "amqp:transfer:list",
    0x15 DISPOSITION "amqp:disposition:list",
    0x16 DETACH "amqp:detach:list",
    0x17 END "amqp:end:list",
    0x18 CLOSE "amqp:close:list",
    0x1d ERROR "amqp:error:list",
    0x24 ACCEPTED "amqp:accepted:list",
    0x25 REJECTED "amqp:rejected:list",
    0x26 RELEASED "amqp:released:list",
    0x27 MODIFIED "amqp:modified:list",
    0x28 SOURCE "amqp:source:list",
    0x29 TARGET "amqp:target:list",
    0x30 COORDINATOR "amqp:coordinator:list",
    0x31 DECLARE "amqp:declare:list",
    0x32 DISCHARGE "amqp:discharge:list",
    0x33 DECLARED "amqp:declared:list",
    0x34 TRANSACTIONAL "amqp:transactional-state:list",
    0x40 SASL_MECHANISMS "amqp:sasl-mechanisms:list",
    0x41 SASL_INIT "amqp:sasl-init:list",
    0x44 SASL_OUTCOME "amqp:sasl-outcome:list",
    0x70 MESSAGE_HEADER "amqp:header:list",
    0x71 DELIVERY_ANNOTATIONS "amqp:delivery-annotations:map",
    0x72 MESSAGE_ANNOTATIONS "amqp:message-annotations:map",
    0x73 PROPERTIES "amqp:properties:list",
    0x74 APPLICATION_PROPERTIES "amqp:application-properties:map",
    0x75 DATA "amqp:data:binary",
    0x76 SEQUENCE "amqp:amqp-sequence:list",
    0x77 VALUE "amqp:amqp-value:*",
    0x78 FOOTER "amqp:footer:map",
    0x468c_0000_0003 NO_LOCAL "apache.org:no-local-filter:list",
    0x468c_0000_0004 SELECTOR "apache.org:selector-filter:string",
}
