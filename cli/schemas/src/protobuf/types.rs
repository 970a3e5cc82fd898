//! Finds the message type of a value, by its name or its message indexes.

use anyhow::{Context as _, Result, bail};
use prost_reflect::{FileDescriptor, Kind, MessageDescriptor};
use std::collections::HashSet;

/// Number of types that an error lists.
const LISTED_MAX: usize = 20;

/// Returns the type with a full or a short name. Without a name, it is the only type of the files
/// that is not a part of another.
pub(crate) fn select(files: &[FileDescriptor], name: Option<&str>) -> Result<MessageDescriptor> {
    let pool = files.first().context("it has no message type")?.parent_pool();
    if let Some(message) = name.and_then(|name| pool.get_message_by_name(name)) {
        return Ok(message);
    }

    let declared: Vec<_> = files.iter().flat_map(FileDescriptor::messages).collect();
    let found: Vec<_> = match name {
        Some(name) => {
            let suffix = format!(".{name}");
            pool.all_messages().filter(|message| message.full_name().ends_with(&suffix)).collect()
        }
        None => {
            let parts: HashSet<String> = pool.all_messages().flat_map(field_types).collect();
            declared
                .iter()
                .filter(|message| !parts.contains(message.full_name()))
                .cloned()
                .collect()
        }
    };

    let choices = if found.is_empty() { &declared } else { &found };
    let names: Vec<_> = choices.iter().take(LISTED_MAX).map(MessageDescriptor::full_name).collect();
    match (&choices[..], name) {
        ([], _) => bail!("it has no message type"),
        (_, Some(name)) if found.is_empty() => {
            bail!("it has no message type {name}; use one of {}", names.join(", "))
        }
        ([message], _) => Ok(message.clone()),
        _ => bail!("it has several message types; append one of #{}", names.join(", #")),
    }
}

/// Returns the names of the other message types that the fields of a message have.
fn field_types(message: MessageDescriptor) -> Vec<String> {
    let names = message.fields().filter_map(|field| match field.kind() {
        Kind::Message(other) if other != message => Some(other.full_name().to_owned()),
        _ => None,
    });
    names.collect()
}

pub(crate) fn at_indexes(file: &FileDescriptor, indexes: &[usize]) -> Option<MessageDescriptor> {
    let (first, nested) = indexes.split_first()?;
    let outermost = file.messages().nth(*first)?;
    nested.iter().try_fold(outermost, |parent, index| parent.child_messages().nth(*index))
}

pub(crate) fn indexes_of(message: &MessageDescriptor) -> Vec<usize> {
    // A path alternates between the number of a descriptor's field and an index in that field.
    message.path().iter().skip(1).step_by(2).map(|index| *index as usize).collect()
}
