//! Measurements of the gateway and of the protocols that use it. They are ignored tests, which
//! `make bench-reach` runs one at a time. Their results are the lines that begin with `figure:`.

mod consumers;
mod event_streams;
mod hop;
mod many_subscriptions;
