//! Memory that requests take once they are decoded. A message of two bytes can become a value of
//! more than a hundred. So the elements of a request are counted while its bytes arrive, before
//! they are decoded. The fields that have elements are read from the descriptor of the API.

use crate::response::PREFIX_BYTES;
use bytes::Bytes;
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use std::collections::HashMap;
use std::sync::LazyLock;
use weir_proto::{MESSAGE_BYTES_MAX, REQUEST_BYTES_MAX};

/// Largest request of a call that carries no messages, in bytes.
const CALL_BYTES_MAX: usize = 4 << 20;

/// Requests of a method.
#[derive(Debug)]
pub(crate) struct Method {
    is_stream: bool,
    fields: Vec<Field>,
    /// largest encoded request, in bytes
    bytes_max: usize,
}

/// A repeated field, or one whose message contains such fields.
#[derive(Debug)]
struct Field {
    number: u64,
    /// memory of an element, in bytes; 0 if the field is not repeated
    element_bytes: usize,
    /// several numbers can be packed into one value
    is_number: bool,
    /// fields of the message that is its value
    fields: Vec<Self>,
}

/// Methods of other services, whose requests are small.
static OTHER: Method = Method { is_stream: false, fields: Vec::new(), bytes_max: CALL_BYTES_MAX };

/// The methods of an API, by their paths.
pub(crate) type Methods = HashMap<String, Method>;

/// The methods of `weir.v1`.
pub(crate) static METHODS: LazyLock<Methods> =
    LazyLock::new(|| methods(weir_proto::FILE_DESCRIPTOR_SET));

/// Reads the methods from an encoded `FileDescriptorSet`.
pub(crate) fn methods(descriptors: &[u8]) -> Methods {
    let set = FileDescriptorSet::decode(descriptors).expect("the descriptor of the API is valid");
    let mut types = Types::new();
    for file in &set.file {
        add_types(&mut types, &format!(".{}", file.package()), &file.message_type);
    }
    let mut methods = HashMap::new();
    for file in &set.file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let fields = fields(&types, method.input_type());
                let is_stream = method.client_streaming();
                let bytes_max = if path.starts_with("/weir.v1.Peer/") {
                    MESSAGE_BYTES_MAX
                } else if is_stream || has_payload(&types, method.input_type()) {
                    REQUEST_BYTES_MAX
                } else {
                    CALL_BYTES_MAX
                };
                methods.insert(path, Method { is_stream, fields, bytes_max });
            }
        }
    }
    methods
}

type Types<'a> = HashMap<String, &'a DescriptorProto>;

fn add_types<'a>(types: &mut Types<'a>, scope: &str, messages: &'a [DescriptorProto]) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        add_types(types, &name, &message.nested_type);
        types.insert(name, message);
    }
}

fn fields(types: &Types<'_>, message: &str) -> Vec<Field> {
    let field = |field: &FieldDescriptorProto| {
        let is_repeated = field.label() == Label::Repeated;
        let (is_number, fields) = match field.r#type() {
            Type::Message => (false, fields(types, field.type_name())),
            Type::String | Type::Bytes => (false, Vec::new()),
            _ => (true, Vec::new()),
        };
        let element_bytes = if is_repeated { value_bytes(types, field) } else { 0 };
        let number = u64::from(field.number().unsigned_abs());
        let is_needed = is_repeated || !fields.is_empty();
        is_needed.then_some(Field { number, element_bytes, is_number, fields })
    };
    types[message].field.iter().filter_map(field).collect()
}

/// Returns true if a message has a field of bytes at any depth.
fn has_payload(types: &Types<'_>, message: &str) -> bool {
    types[message].field.iter().any(|field| match field.r#type() {
        Type::Message => has_payload(types, field.type_name()),
        other => other == Type::Bytes,
    })
}

/// Returns the memory of a field's value without its text or elements, in bytes.
fn value_bytes(types: &Types<'_>, field: &FieldDescriptorProto) -> usize {
    match field.r#type() {
        Type::String => size_of::<String>(),
        Type::Bytes => size_of::<Bytes>(),
        Type::Message => {
            let fields = &types[field.type_name()].field;
            fields.iter().map(|field| field_bytes(types, field)).sum()
        }
        _ => size_of::<u64>(),
    }
}

/// Returns the memory that a field takes in its message, in bytes.
fn field_bytes(types: &Types<'_>, field: &FieldDescriptorProto) -> usize {
    if field.label() == Label::Repeated {
        return size_of::<Vec<u8>>();
    }
    let may_be_absent = match field.r#type() {
        Type::String | Type::Bytes => false, // an absent one has the same size
        Type::Message => true,
        _ => field.proto3_optional(),
    };
    value_bytes(types, field) + if may_be_absent { size_of::<u64>() } else { 0 }
}

/// Meaning of the next number in a request.
#[derive(Debug)]
enum Step {
    /// Number and type of a field.
    Tag,
    /// Value of a field.
    Number,
    /// Length of the value of a field, which may be one of [`Method::fields`].
    Length(Option<&'static Field>),
}

/// Reads the requests of a call while they arrive, in pieces of any size.
#[derive(Debug)]
pub(crate) struct RequestReader {
    method: &'static Method,
    /// number of whole requests so far
    whole: u64,
    /// number of bytes of gRPC's prefix that were read
    prefix_bytes: usize,
    /// length of the request and position in it, in bytes
    length: u32,
    at: usize,
    /// memory of its elements so far, in bytes
    elements_bytes: usize,
    /// messages that contain the position: their ends and fields
    open: Vec<(usize, &'static [Field])>,
    /// number of next bytes that contain no field
    skip: usize,
    step: Step,
    /// the next number, as far as it was read, and its bits so far
    number: u64,
    bits: u32,
}

impl RequestReader {
    /// Creates a reader for a call of the method at `path`.
    pub(crate) fn new(methods: &'static Methods, path: &str) -> Self {
        Self {
            method: methods.get(path).unwrap_or(&OTHER),
            whole: 0,
            prefix_bytes: 0,
            length: 0,
            at: 0,
            elements_bytes: 0,
            open: Vec::new(),
            skip: 0,
            step: Step::Tag,
            number: 0,
            bits: 0,
        }
    }

    /// Returns true if a call can have several requests.
    pub(crate) fn is_stream(&self) -> bool {
        self.method.is_stream
    }

    /// Number of whole requests so far.
    pub(crate) fn whole(&self) -> u64 {
        self.whole
    }

    /// Returns the memory that the unfinished request needs, in bytes; `None` between requests.
    pub(crate) fn unfinished_bytes(&self) -> Option<usize> {
        match self.prefix_bytes {
            0 => None,
            PREFIX_BYTES => Some(self.request_bytes()),
            _ => Some(PREFIX_BYTES),
        }
    }

    /// Returns the limit of the method, in bytes, if the current request announces more.
    pub(crate) fn exceeded_limit(&self) -> Option<usize> {
        let bytes_max = self.method.bytes_max;
        (self.prefix_bytes == PREFIX_BYTES && self.length as usize > bytes_max).then_some(bytes_max)
    }

    fn request_bytes(&self) -> usize {
        self.length as usize + self.elements_bytes
    }

    /// Reads the next bytes of a call. Returns the memory that the largest request in them needs,
    /// in bytes.
    pub(crate) fn read(&mut self, mut data: &[u8]) -> usize {
        let mut largest = 0;
        while let [byte, rest @ ..] = data {
            if self.prefix_bytes < PREFIX_BYTES {
                // the flag, which comes first, is shifted out
                self.length = (self.length << 8) | u32::from(*byte);
                self.prefix_bytes += 1;
                data = rest;
                if self.prefix_bytes < PREFIX_BYTES {
                    continue;
                }
                self.begin();
            } else {
                let left = self.length as usize - self.at;
                let read = self.read_field(&data[..data.len().min(left)]);
                self.at += read;
                data = &data[read..];
            }
            if self.length as usize > self.method.bytes_max {
                break; // it is refused, whatever follows
            }
            largest = largest.max(self.request_bytes());
            if self.at == self.length as usize {
                self.prefix_bytes = 0;
                self.whole += 1;
            }
        }
        largest
    }

    fn begin(&mut self) {
        self.at = 0;
        self.elements_bytes = 0;
        (self.step, self.number, self.bits) = (Step::Tag, 0, 0);
        self.open.clear();
        if self.method.fields.is_empty() {
            self.skip = self.length as usize;
        } else {
            self.skip = 0;
            self.open.push((usize::MAX, &self.method.fields));
        }
    }

    /// Reads at least one byte of a request. Returns the number of bytes.
    fn read_field(&mut self, data: &[u8]) -> usize {
        if self.skip > 0 {
            let skipped = self.skip.min(data.len());
            self.skip -= skipped;
            return skipped;
        }
        self.number |= u64::from(data[0] & 0x7f) << self.bits;
        self.bits += 7;
        if data[0] < 0x80 {
            let number = std::mem::take(&mut self.number);
            self.bits = 0;
            self.on_number(number);
        } else if self.bits > u64::BITS {
            self.skip_request();
        }
        1
    }

    fn on_number(&mut self, number: u64) {
        match std::mem::replace(&mut self.step, Step::Tag) {
            Step::Number => {}
            Step::Tag => {
                while self.open.pop_if(|(end, _)| *end <= self.at).is_some() {}
                let is_it = |field: &&Field| field.number == number >> 3;
                let open = self.open.last().copied();
                let field = open.and_then(|(_, fields)| fields.iter().find(is_it));
                if number & 7 == 2 {
                    self.step = Step::Length(field);
                    return;
                }
                self.elements_bytes += field.map_or(0, |field| field.element_bytes);
                match number & 7 {
                    0 => self.step = Step::Number,
                    1 => self.skip = 8,
                    5 => self.skip = 4,
                    3 | 4 => {} // the fields of a group are read as if there were no group
                    _ => self.skip_request(),
                }
            }
            Step::Length(field) => {
                let begin = self.at + 1;
                let left = self.length as usize - begin;
                let bytes = usize::try_from(number).map_or(left, |bytes| bytes.min(left));
                let Some(field) = field else {
                    self.skip = bytes;
                    return;
                };
                let elements = if field.is_number { bytes } else { 1 };
                self.elements_bytes += elements * field.element_bytes;
                if field.fields.is_empty() {
                    self.skip = bytes;
                } else {
                    self.open.push((begin + bytes, &field.fields));
                }
            }
        }
    }

    /// Skips the rest of a request that cannot be decoded.
    fn skip_request(&mut self) {
        self.number = 0;
        self.bits = 0;
        self.skip = self.length as usize - self.at - 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_proto::v1;

    /// Reads a request in pieces of `piece` bytes. Returns the memory of its elements.
    fn elements_bytes(path: &str, request: &impl prost::Message, piece: usize) -> usize {
        let message = request.encode_to_vec();
        let mut call = vec![0];
        call.extend((message.len() as u32).to_be_bytes());
        call.extend(&message);
        let mut reader = RequestReader::new(&METHODS, path);
        for at in 1..3 {
            let needed = call.chunks(piece).map(|data| reader.read(data)).max();
            assert_eq!((reader.whole(), reader.unfinished_bytes()), (at, None));
            assert_eq!(needed, Some(reader.request_bytes()));
        }
        reader.elements_bytes
    }

    #[test]
    fn elements_have_their_decoded_size_however_they_arrive() {
        let header = v1::Header { name: "n".into(), value: Some("v".into()) };
        let message = v1::Message {
            value: Some(vec![0x1a; 300].into()), // looks like headers
            headers: vec![header; 3],
            deliver_at_ms: Some(u64::MAX),
            ..Default::default()
        };
        let messages = vec![message, v1::Message::default(), v1::Message::default()];
        let wanted = 3 * size_of::<v1::Message>() + 3 * size_of::<v1::Header>();
        let publish = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
        for piece in [1, 2, 3, 7, 100, 10_000] {
            assert_eq!(elements_bytes("/weir.v1.Publisher/Publish", &publish, piece), wanted);
        }
    }

    #[test]
    fn every_kind_of_element_is_counted() {
        let (offsets, topics) = (vec![v1::OffsetRange::default(); 9], vec![String::new(); 9]);
        let acknowledge = v1::AcknowledgeRequest { offsets, ..Default::default() };
        let ranges = elements_bytes("/weir.v1.Subscriber/Acknowledge", &acknowledge, 100);
        assert_eq!(ranges, 9 * size_of::<v1::OffsetRange>());
        let get = v1::GetMetadataRequest { topics, ..Default::default() };
        let names = elements_bytes("/weir.v1.Metadata/Get", &get, 100);
        assert_eq!(names, 9 * size_of::<String>());
        let raft =
            vec![v1::RaftMessage { entries: vec![Default::default(); 9], ..Default::default() }];
        let answer = v1::IncarnationAnswer { members: vec![1; 9], ..Default::default() };
        let frame = v1::PeerFrame { raft, incarnation_answer: Some(answer), ..Default::default() };
        let frame = elements_bytes("/weir.v1.Peer/Exchange", &frame, 100);
        let least = size_of::<v1::RaftMessage>() + 9 * size_of::<v1::RaftEntry>() + 9 * 8;
        assert!((least..2 * least).contains(&frame), "{frame} bytes, not {least}");
    }

    #[test]
    fn any_bytes_can_be_read() {
        for byte in 0..=u8::MAX {
            let mut reader = RequestReader::new(&METHODS, "/weir.v1.Publisher/Publish");
            let mut call = vec![0, 0, 0, 0, 200];
            call.extend([byte; 200]);
            for byte in call {
                reader.read(&[byte]);
            }
            assert_eq!((reader.whole(), reader.unfinished_bytes()), (1, None), "{byte}");
        }
    }
}
