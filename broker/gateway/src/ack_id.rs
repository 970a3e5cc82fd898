//! Ack ids, by which any broker finds the lease of a delivery.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, BufMut as _};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use weir_engine::error::{Error, ErrorKind};

const VERSION: u8 = 1;
const BYTES: usize = 37;
const CHARS: usize = 50;

/// Identifies one delivery of a message. It remains valid when its lease is extended. It grants
/// nothing: a caller must be allowed to consume the subscription.
///
/// Its text is base64url of a version byte and the fields in their order, in big-endian.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AckId {
    /// Id of the subscription. A re-created one has another id.
    pub subscription_id: u64,
    /// Id of the topic.
    pub topic_id: u64,
    /// Partition of the topic.
    pub partition: u32,
    /// Offset of the message.
    pub offset: u64,
    /// Number that the leader gave the lease. It differs after a redelivery, seek or failover.
    pub lease: u64,
}

impl Display for AckId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut bytes = [VERSION; BYTES];
        let mut out = &mut bytes[1..];
        out.put_u64(self.subscription_id);
        out.put_u64(self.topic_id);
        out.put_u32(self.partition);
        out.put_u64(self.offset);
        out.put_u64(self.lease);

        let mut text = [0; CHARS];
        URL_SAFE_NO_PAD.encode_slice(bytes, &mut text).map_err(|_| fmt::Error)?;
        f.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl FromStr for AckId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let mut bytes = [0; BYTES];
        let is_decoded =
            text.len() == CHARS && URL_SAFE_NO_PAD.decode_slice(text, &mut bytes) == Ok(BYTES);
        if !is_decoded || bytes[0] != VERSION {
            let text = "the ack id is invalid; pass it on exactly as it was delivered";
            return Err(Error::new(ErrorKind::InvalidAckId, text));
        }
        let mut fields = &bytes[1..];
        Ok(Self {
            subscription_id: fields.get_u64(),
            topic_id: fields.get_u64(),
            partition: fields.get_u32(),
            offset: fields.get_u64(),
            lease: fields.get_u64(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_text_of_an_ack_id_is_stable() {
        let id = AckId { subscription_id: 2, topic_id: 3, partition: 4, offset: 5, lease: 6 };
        assert_eq!(id.to_string(), "AQAAAAAAAAACAAAAAAAAAAMAAAAEAAAAAAAAAAUAAAAAAAAABg");
    }

    proptest! {
        #[test]
        fn an_ack_id_has_exactly_one_text(
            fields in any::<(u64, u64, u32, u64, u64)>(),
            at in 0..CHARS,
            other in "[A-Za-z0-9_=+/é-]{0,2}",
        ) {
            let (subscription_id, topic_id, partition, offset, lease) = fields;
            let id = AckId { subscription_id, topic_id, partition, offset, lease };
            let mut text = id.to_string();
            prop_assert_eq!(text.parse::<AckId>().unwrap(), id);
            text.replace_range(at..=at, &other);
            match text.parse::<AckId>() {
                Ok(changed) => prop_assert_eq!(changed.to_string(), text),
                Err(error) => prop_assert_eq!(error.kind, ErrorKind::InvalidAckId),
            }
        }
    }
}
