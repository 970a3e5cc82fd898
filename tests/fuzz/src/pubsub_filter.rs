//! Texts of Pub/Sub clients.

use weir_engine::subscribe::filter::{FILTER_BYTES_MAX, Filter};
use weir_proto::names::{check_object, decode, encode};

/// As a name, a text survives its encoding. As a filter, it is refused or becomes valid CEL.
pub fn pubsub_filter(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    assert_eq!(decode(&encode(text)), text);
    let _ = check_object(text);
    if let Ok(cel) = weir_pubsub::filter::to_cel(text)
        && let Err(error) = Filter::compile(&cel)
    {
        assert!(cel.len() > FILTER_BYTES_MAX, "{cel}: {error}");
    }
}
